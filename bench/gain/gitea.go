package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	osuser "os/user"
	"path/filepath"
	"strings"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

// giteaSettings keep Gitea offline, and make passwords cheap. Its queues work within the request, so that the count has all their statements.
const giteaSettings = `RUN_USER = %[1]s
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
WORK_PATH = %[2]s
[server]
HTTP_ADDR = %[3]s
HTTP_PORT = %[4]s
ROOT_URL = http://%[3]s:%[4]s/
OFFLINE_MODE = true
DISABLE_SSH = true
[database]
DB_TYPE = postgres
HOST = %[5]s
NAME = %[6]s
USER = %[7]s
PASSWD = %[8]s
MAX_OPEN_CONNS = 32
MAX_IDLE_CONNS = 32
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2$1$16
SUCCESSFUL_TOKENS_CACHE_SIZE = 100000
[oauth2]
JWT_SIGNING_ALGORITHM = HS256
[queue]
TYPE = immediate
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
`

const (
	giteaPassword     = "a long secret"
	giteaRepositories = 2 // of each user
	giteaIssues       = 2 // of each repository, after the set-up
)

// gitea is the forge Gitea, used through its API. Its schema has no foreign keys, and most of its rows belong to a repository or an issue.
type gitea struct {
	server     *harness.Application
	dir        string
	developers []developer
}

type developer struct {
	*client
	labels [giteaRepositories]int // the id of a label in each repository
}

func installGitea(ctx context.Context, _ string) (startFunc, error) {
	bin, err := apps.InstallGitea(ctx)
	if errors.Is(err, exec.ErrNotFound) {
		err = fmt.Errorf("%w: it comes from conda-forge, and micromamba is not in PATH", errSkipped)
	}
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		g := &gitea{developers: make([]developer, users)}
		if err := g.start(ctx, bin, dsn); err != nil {
			return nil, errors.Join(err, g.stop())
		}
		return g, nil
	}, err
}

// start starts the server, which creates its tables. The first user becomes its administrator, and makes no requests.
func (g *gitea) start(ctx context.Context, bin, dsn string) error {
	db, err := url.Parse(dsn)
	if err != nil {
		return err
	}
	me, err := osuser.Current()
	if err != nil {
		return err
	}
	if g.dir, err = harness.TempDir(); err != nil {
		return err
	}
	var unwritten error
	file := filepath.Join(g.dir, "app.ini")
	g.server, err = harness.StartApplication(ctx, func(host, port string) []string {
		password, _ := db.User.Password()
		unwritten = os.WriteFile(file,
			fmt.Appendf(nil, giteaSettings, me.Username, g.dir, host, port, db.Host, strings.TrimPrefix(db.Path, "/"), db.User.Username(), password), 0o600)
		return []string{"PATH=" + bin + string(filepath.ListSeparator) + os.Getenv("PATH"), "HOME=" + g.dir, "USER=" + me.Username}
	}, filepath.Join(bin, "gitea"), "web", "--config", file, "--work-path", g.dir)
	if err := errors.Join(unwritten, err); err != nil {
		return err
	}
	return g.register(ctx, "operator")
}

func (g *gitea) stop() (err error) {
	if g.server != nil {
		err = g.server.Stop()
	}
	return errors.Join(err, os.RemoveAll(g.dir))
}

func (g *gitea) setUp() []step {
	return []step{{inTurn: true, do: g.signUp}, {inTurn: true, do: g.createRepositories}, {inTurn: true, do: g.comment}, {inTurn: true, do: g.star}}
}

func (g *gitea) mix() []request {
	own := func(method, path string) action {
		return func(ctx context.Context, u user) error {
			return g.developers[u.index].call(ctx, method, path, nil, nil)
		}
	}
	ofRepository := func(path string) action {
		return func(ctx context.Context, u user) error { return g.developers[u.index].get(ctx, g.repository(u)+path) }
	}
	ofIssue := func(path string) action {
		return func(ctx context.Context, u user) error { return g.developers[u.index].get(ctx, g.issue(u)+path) }
	}
	return []request{
		{"list the issues of a repository", 18, ofRepository("/issues?state=all&limit=10")},
		{"read an issue", 15, ofIssue("")},
		{"list the comments of an issue", 12, ofIssue("/comments")},
		{"open a repository", 12, ofRepository("")},
		{"list notifications", 8, own(http.MethodGet, "/notifications?limit=10")},
		{"comment", 8, g.comment},
		{"count new notifications", 5, own(http.MethodGet, "/notifications/new")},
		{"open an issue", 5, func(ctx context.Context, u user) error { return g.openIssue(ctx, u, g.repository(u)) }},
		{"close or reopen an issue", 3, func(ctx context.Context, u user) error {
			path := fmt.Sprintf("%s/issues/%d", repositoryPath(u.index, u.IntN(giteaRepositories)), 1+u.IntN(giteaIssues))
			return g.developers[u.index].call(ctx, http.MethodPatch, path, object{"state": pick(u, []string{"open", "closed"})}, nil)
		}},
		{"label an issue", 3, func(ctx context.Context, u user) error {
			d, n := &g.developers[u.index], u.IntN(giteaRepositories)
			return d.call(ctx, http.MethodPost, fmt.Sprintf("%s/issues/%d/labels", repositoryPath(u.index, n), 1+u.IntN(giteaIssues)),
				object{"labels": []int{d.labels[n]}}, nil)
		}},
		{"star a repository", 3, g.star},
		{"list own repositories", 3, own(http.MethodGet, "/user/repos")},
		{"list labels", 2, ofRepository("/labels")},
		{"mark notifications as read", 2, own(http.MethodPut, "/notifications")},
		{"list starred repositories", 1, own(http.MethodGet, "/user/starred")},
	}
}

// register fills in the form for a new account.
func (g *gitea) register(ctx context.Context, name string) error {
	form := url.Values{"user_name": {name}, "email": {name + "@example.com"}, "password": {giteaPassword}, "retype": {giteaPassword}}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, g.server.URL+"/user/sign_up", strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusSeeOther { // the form comes again if it has a fault
		return fmt.Errorf("sign-up of %s: %s\n%s", name, response.Status, g.server.Log())
	}
	return nil
}

// signUp registers a user, who makes all further requests with a token.
func (g *gitea) signUp(ctx context.Context, u user) error {
	name := giteaName(u.index)
	if err := g.register(ctx, name); err != nil {
		return err
	}
	c := newClient(g.server.URL+"/api/v1", "")
	login := &giteaLogin{RoundTripper: c.http.Transport, name: name}
	c.http.Transport, g.developers[u.index].client = login, c
	var token struct{ SHA1 string }
	err := c.call(ctx, http.MethodPost, "/users/"+name+"/tokens", object{"name": "bench", "scopes": []string{"all"}}, &token)
	login.token = token.SHA1
	return err
}

// giteaLogin sends the token of a user with each request, or the password until there is a token.
type giteaLogin struct {
	http.RoundTripper
	name, token string
}

func (l *giteaLogin) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if l.token == "" {
		r.SetBasicAuth(l.name, giteaPassword)
	} else {
		r.Header.Set("Authorization", "token "+l.token)
	}
	return l.RoundTripper.RoundTrip(r)
}

func (g *gitea) createRepositories(ctx context.Context, u user) error {
	d := &g.developers[u.index]
	for n := range d.labels {
		path := repositoryPath(u.index, n)
		if err := d.call(ctx, http.MethodPost, "/user/repos", object{"name": filepath.Base(path)}, nil); err != nil {
			return err
		}
		var label struct{ ID int }
		if err := d.call(ctx, http.MethodPost, path+"/labels", object{"name": "bug", "color": "#cc0000"}, &label); err != nil {
			return err
		}
		d.labels[n] = label.ID
		for range giteaIssues {
			if err := g.openIssue(ctx, u, path); err != nil {
				return err
			}
		}
	}
	return nil
}

func (g *gitea) openIssue(ctx context.Context, u user, repository string) error {
	return g.developers[u.index].call(ctx, http.MethodPost, repository+"/issues", object{"title": "It does not start", "body": "It did yesterday."}, nil)
}

func (g *gitea) comment(ctx context.Context, u user) error {
	return g.developers[u.index].call(ctx, http.MethodPost, g.issue(u)+"/comments", object{"body": "The same here."}, nil)
}

func (g *gitea) star(ctx context.Context, u user) error {
	return g.developers[u.index].call(ctx, http.MethodPut, "/user/starred"+strings.TrimPrefix(g.repository(u), "/repos"), nil, nil)
}

// repository returns the path of a repository. Every second one is another user's.
func (g *gitea) repository(u user) string {
	owner := u.index
	if u.IntN(2) == 0 {
		owner = u.other(len(g.developers))
	}
	return repositoryPath(owner, u.IntN(giteaRepositories))
}

func (g *gitea) issue(u user) string {
	return fmt.Sprintf("%s/issues/%d", g.repository(u), 1+u.IntN(giteaIssues))
}

func giteaName(index int) string { return fmt.Sprint("user", index) }

func repositoryPath(owner, n int) string {
	return fmt.Sprintf("/repos/%s/project%d", giteaName(owner), n)
}
