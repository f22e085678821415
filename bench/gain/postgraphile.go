package main

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

// postGraphile is the task tracker in e2e/apps/postgraphile. Two users share a team. Their lists name neither user nor team: the policies do.
type postGraphile struct {
	server     *harness.Application
	colleagues []colleague
}

type colleague struct {
	*client
	team, project, task int // ids
}

func installPostGraphile(ctx context.Context, dir string) (startFunc, error) {
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		server, err := harness.StartApplication(ctx, func(_, port string) []string {
			return []string{"DATABASE_URL=" + dsn, "PORT=" + port}
		}, "node", filepath.Join(dir, "server.cjs"))
		return &postGraphile{server: server, colleagues: make([]colleague, users)}, err
	}, apps.InstallPostGraphile(ctx, dir)
}

func (p *postGraphile) stop() error { return p.server.Stop() }

func (p *postGraphile) setUp() []step {
	return []step{{inTurn: true, do: p.signUp}, {do: p.addTask}, {do: p.addTask}, {do: p.addNote}}
}

func (p *postGraphile) mix() []request {
	page := func(query string) action {
		return func(ctx context.Context, u user) error { return p.colleagues[u.index].ask(ctx, query, nil) }
	}
	ofTask := func(format string) action {
		return func(ctx context.Context, u user) error {
			m := &p.colleagues[u.index]
			return m.ask(ctx, fmt.Sprintf(format, m.team, m.task), nil)
		}
	}
	return []request{
		{"board", 25, page("{ allProjects { nodes { name tasks(condition: {done: false}) { nodes { title } } } } }")},
		{"latest tasks", 15, page("{ allTasks(first: 10, orderBy: ID_DESC) { totalCount nodes { title project { name } } } }")},
		{"open a task", 15, ofTask("{ taskByTeamIdAndId(teamId: %d, id: %d) { title done project { name } } }")},
		{"own notes", 10, page("{ allNotes { nodes { body } } }")},
		{"profile", 8, page("{ me { name email } }")},
		{"add a task", 8, p.addTask},
		{"tick", 7, ofTask("mutation { updateTaskByTeamIdAndId(input: {teamId: %d, id: %d, taskPatch: {done: true}}) { task { done } } }")},
		{"counts of open tasks", 5, page("{ allProjects { nodes { name openTasks } } }")},
		{"add a note", 4, p.addNote},
		{"search", 3, page(`{ searchTasks(word: "plan") { nodes { title } } }`)},
	}
}

func (p *postGraphile) signUp(ctx context.Context, u user) error {
	m := &p.colleagues[u.index]
	m.client = newClient(p.server.URL, "")
	var id int
	if err := m.create(ctx, &id, `createUser(input: {user: {email: %q, name: "User"}}) { row: user { id } }`, u.email()); err != nil {
		return err
	}
	if u.index%2 == 1 {
		m.team = p.colleagues[u.index-1].team
	} else if err := m.create(ctx, &m.team, `createTeam(input: {team: {name: "Team"}}) { row: team { id } }`); err != nil {
		return err
	}
	m.authorization = fmt.Sprint(id, " ", m.team)
	if err := m.create(ctx, new(int), `createMembership(input: {membership: {teamId: %d, memberId: %d}}) { clientMutationId }`, m.team, id); err != nil {
		return err
	}
	return m.create(ctx, &m.project, `createProject(input: {project: {name: "Launch"}}) { row: project { id } }`)
}

func (p *postGraphile) addTask(ctx context.Context, u user) error {
	m := &p.colleagues[u.index]
	return m.create(ctx, &m.task, `createTask(input: {task: {projectId: %d, title: %q}}) { row: task { id } }`,
		m.project, pick(u, []string{"Plan", "Build", "Ship"}))
}

func (p *postGraphile) addNote(ctx context.Context, u user) error {
	return p.colleagues[u.index].create(ctx, new(int), `createNote(input: {note: {body: "Call back"}}) { row: note { id } }`)
}

// create runs a mutation, and stores the id of its field "row".
func (m *colleague) create(ctx context.Context, id *int, format string, args ...any) error {
	var data struct {
		Made struct{ Row struct{ ID int } }
	}
	err := m.ask(ctx, "mutation { made: "+fmt.Sprintf(format, args...)+" }", &data)
	*id = data.Made.Row.ID
	return err
}

// ask decodes the result of a GraphQL request into data, which may be nil. GraphQL reports errors with the status 200.
func (m *colleague) ask(ctx context.Context, query string, data any) error {
	answer := struct{ Data, Errors any }{Data: data}
	err := m.call(ctx, http.MethodPost, "/graphql", object{"query": query}, &answer)
	if err == nil && answer.Errors != nil {
		return fmt.Errorf("%s: %v", query, answer.Errors)
	}
	return err
}
