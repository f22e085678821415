package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

const teamSize = 4

// todo is the task manager django-todo, used through its pages. Each user has a list, which all members of the user's team read and change.
type todo struct {
	server  *harness.Application
	members []teammate
}

type teammate struct {
	*browser
	id           string
	listID, list string  // list is the path of its page
	tasks        [3]task // those of the set-up, which the team knows
	later        []task  // only these are deleted
	added        int
}

type task struct{ id, title string }

func installTodo(ctx context.Context, dir string) (startFunc, error) {
	python, err := apps.InstallPython(ctx, "todo", dir)
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		server, err := python.Start(ctx, dsn, fmt.Sprint("USERS=", users), fmt.Sprint("TEAM_SIZE=", teamSize))
		return &todo{server: server, members: make([]teammate, users)}, err
	}, err
}

func (t *todo) stop() error { return t.server.Stop() }

func (t *todo) setUp() []step {
	return []step{{do: t.logIn}, {inTurn: true, do: t.addList}, {do: func(ctx context.Context, u user) (err error) {
		m := &t.members[u.index]
		for i := 0; i < len(m.tasks) && err == nil; i++ {
			m.tasks[i], err = t.addTask(ctx, u, m)
		}
		return err
	}}}
}

func (t *todo) mix() []request {
	// visit opens a page, or posts a form there that leads to no other page.
	visit := func(path func(u user) string, form url.Values) action {
		return func(ctx context.Context, u user) error {
			_, err := t.members[u.index].open(ctx, path(u), form)
			return err
		}
	}
	fixed := func(path string) func(user) string { return func(user) string { return path } }
	taskID := func(u user) string { return pick(u, t.listOwner(u).tasks[:]).id }
	taskPage := func(u user) string { return "/todo/task/" + taskID(u) + "/" }
	return []request{
		{"open a list", 28, visit(func(u user) string { return t.listOwner(u).list }, nil)},
		{"open a task", 20, visit(taskPage, nil)},
		{"list the lists", 12, visit(fixed("/todo/"), nil)},
		{"own tasks", 12, visit(fixed("/todo/mine/"), nil)},
		{"add a task", 7, t.addLaterTask},
		{"tick a task", 7, func(ctx context.Context, u user) error {
			_, err := t.members[u.index].submit(ctx, "/todo/toggle_done/"+taskID(u)+"/", url.Values{})
			return err
		}},
		{"comment", 5, visit(taskPage, url.Values{"add_comment": {"1"}, "comment-body": {"I will do it tomorrow."}})},
		{"edit a task", 3, func(ctx context.Context, u user) error {
			owner := t.listOwner(u)
			edited := pick(u, owner.tasks[:])
			_, err := t.members[u.index].submit(ctx, "/todo/task/"+edited.id+"/", t.taskForm(u, owner, edited.title))
			return err
		}},
		{"completed tasks", 2, visit(func(u user) string { return t.listOwner(u).list + "completed/" }, nil)},
		{"search", 2, visit(fixed("/todo/search/?q=step+2"), nil)},
		{"delete a task", 1, t.deleteTask},
		{"log in", 1, t.logIn},
	}
}

// logIn starts a new session.
func (t *todo) logIn(ctx context.Context, u user) (err error) {
	m := &t.members[u.index]
	if m.browser, err = newBrowser(t.server.URL); err != nil {
		return err
	}
	if _, err = m.open(ctx, "/login/", nil); err != nil {
		return err
	}
	_, err = m.submit(ctx, "/login/", url.Values{"username": {fmt.Sprint("user", u.index)}, "password": {"secret"}})
	return err
}

// addList creates the user's list. The forms on the way tell the ids of the team and of the user.
func (t *todo) addList(ctx context.Context, u user) error {
	m := &t.members[u.index]
	p, err := m.open(ctx, "/todo/add_list/", nil)
	if err != nil {
		return err
	}
	team, err := p.find(`<option value="(\d+)"[^>]*>team `)
	if err != nil {
		return err
	}
	if p, err = m.submit(ctx, "/todo/add_list/", url.Values{"name": {fmt.Sprint("List ", u.index)}, "group": {team}}); err != nil {
		return err
	}
	m.list, m.listID = p.path, strings.Split(p.path, "/")[2]
	m.id, err = p.find(fmt.Sprintf(`<option value="(\d+)"[^>]*> \(user%d\)`, u.index))
	return err
}

// addTask adds a task to the list of owner.
func (t *todo) addTask(ctx context.Context, u user, owner *teammate) (task, error) {
	m := &t.members[u.index]
	m.added++
	title := fmt.Sprintf("Step %d of user %d", m.added, u.index)
	p, err := m.submit(ctx, owner.list, t.taskForm(u, owner, title))
	if err != nil {
		return task{}, err
	}
	id, err := p.find(`/todo/task/(\d+)/">` + title + `<`)
	return task{id, title}, err
}

func (t *todo) addLaterTask(ctx context.Context, u user) error {
	added, err := t.addTask(ctx, u, t.listOwner(u))
	t.members[u.index].later = append(t.members[u.index].later, added)
	return err
}

// deleteTask deletes the task that the user has added last. A user who has added none adds one first.
func (t *todo) deleteTask(ctx context.Context, u user) error {
	m := &t.members[u.index]
	if len(m.later) == 0 {
		if err := t.addLaterTask(ctx, u); err != nil {
			return err
		}
	}
	last := len(m.later) - 1
	_, err := m.submit(ctx, "/todo/delete/"+m.later[last].id+"/", url.Values{})
	m.later = m.later[:last]
	return err
}

// taskForm describes a task in the list of owner. It is assigned to the user half of the time, and otherwise to any member of the team.
func (t *todo) taskForm(u user, owner *teammate, title string) url.Values {
	return url.Values{
		"add_edit_task": {"1"}, "title": {title}, "task_list": {owner.listID}, "assigned_to": {t.listOwner(u).id},
		"priority": {fmt.Sprint(1 + u.IntN(9))}, "created_date": {"2026-02-01"},
	}
}

// listOwner returns the user half of the time, and otherwise any member of the user's team.
func (t *todo) listOwner(u user) *teammate {
	if u.IntN(2) == 0 {
		return &t.members[u.index]
	}
	first := u.index / teamSize * teamSize
	return &t.members[first+u.IntN(min(teamSize, len(t.members)-first))]
}
