package admin

import (
	"context"
	"fmt"

	"shardproxy/admin/page"
)

// Page returns the web page that shows the tables of the console. checkPassword is the proxy's: see
// proxy.Server.CheckPassword.
func (c *Console) Page(reach page.Reach, checkPassword func(context.Context, page.Login) error) *page.Page {
	logIn := func(ctx context.Context, l page.Login) error {
		if err := checkPassword(ctx, l); err != nil {
			return err
		}
		if c.role(l.User) == RoleNone {
			return fmt.Errorf("user %q is in neither admin.users nor admin.stats_users", l.User)
		}
		return nil
	}
	return page.New(page.Config{Reach: reach, LogIn: logIn, Ask: c.ask, Log: c.cfg.Log})
}

// ask runs one command that a stats user may use and that returns rows, for a user without a session.
func (c *Console) ask(ctx context.Context, user, text string) (t page.Table, _ error) {
	commands, refused := parse(text)
	if refused != nil {
		return t, refused
	}
	s := &session{console: c, user: user}
	st, refused := s.resolve(commands[0])
	if refused != nil {
		return t, refused
	}
	if st.verb == nil || st.verb.role != RoleStats || st.rows == nil {
		return t, fmt.Errorf("%s is not a command that only looks", text)
	}
	for _, f := range st.fields {
		t.Columns = append(t.Columns, f.Name)
	}
	if t.Rows, refused = st.rows(ctx, s); refused != nil {
		return t, refused
	}
	return t, nil
}
