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
	return page.New(page.Config{
		Reach: reach, LogIn: logIn, Ask: c.ask, History: c.history, Examination: c.examiner.last, Examine: c.examiner.request, Log: c.cfg.Log,
	})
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

// history returns the main rates of the last hour.
func (c *Console) history() []page.Series {
	list := []page.Series{{Title: "queries a second"}, {Title: "ms a query", Decimals: 2}, {Title: "clients waiting", Decimals: 2}, {Title: "errors a minute"}}
	for _, r := range *c.rates.Load() {
		for i, value := range []float64{float64(r.rounds), float64(r.roundTime) / 1e3, float64(r.waited) / 1e6, float64(r.errors)} {
			list[i].Values = append(list[i].Values, value)
		}
	}
	return list
}
