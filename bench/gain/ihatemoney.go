package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

// iHateMoney is the expense sharing application I Hate Money, used through its API as its mobile clients do.
// It has no accounts: a user here is a project of three persons, who share its password.
type iHateMoney struct {
	server  *harness.Application
	budgets []budget
}

type budget struct {
	*client
	persons [3]int // ids
	bills   []int
}

func installIHateMoney(ctx context.Context, dir string) (startFunc, error) {
	python, err := apps.InstallPython(ctx, "ihatemoney", dir)
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		server, err := python.Start(ctx, dsn)
		return &iHateMoney{server: server, budgets: make([]budget, users)}, err
	}, err
}

func (m *iHateMoney) stop() error { return m.server.Stop() }

func (m *iHateMoney) setUp() []step {
	return []step{{inTurn: true, do: m.createProject}, {do: m.addBill}, {do: m.addBill}, {do: m.addBill}}
}

func (m *iHateMoney) mix() []request {
	page := func(path string) action {
		return func(ctx context.Context, u user) error { return m.budgets[u.index].get(ctx, path) }
	}
	bill := func(u user) string { return fmt.Sprint("/bills/", pick(u, m.budgets[u.index].bills)) }
	return []request{
		{"list bills", 32, page("/bills")},
		{"balances", 28, page("")},
		{"add a bill", 12, m.addBill},
		{"open a bill", 10, func(ctx context.Context, u user) error { return m.budgets[u.index].get(ctx, bill(u)) }},
		{"statistics", 6, page("/statistics")},
		{"list persons", 6, page("/members")},
		{"edit a bill", 4, func(ctx context.Context, u user) error {
			b := &m.budgets[u.index]
			return b.call(ctx, http.MethodPut, bill(u), b.newBill(u), nil)
		}},
		{"delete a bill", 1, m.deleteBill},
		{"edit a person", 1, func(ctx context.Context, u user) error {
			b := &m.budgets[u.index]
			i := u.IntN(len(b.persons))
			return b.call(ctx, http.MethodPut, fmt.Sprint("/members/", b.persons[i]),
				object{"name": fmt.Sprint("Person ", i), "weight": fmt.Sprint(1 + u.IntN(3)), "activated": true}, nil)
		}},
	}
}

// createProject creates a project without a currency, so that the application asks nobody for exchange rates.
func (m *iHateMoney) createProject(ctx context.Context, u user) error {
	id := fmt.Sprint("flat-", u.index)
	form := object{"id": id, "name": id, "password": "secret", "contact_email": u.email(), "default_currency": "XXX"}
	if err := newClient(m.server.URL, "").call(ctx, http.MethodPost, "/api/projects", form, nil); err != nil {
		return err
	}
	b := &m.budgets[u.index]
	b.client = newClient(strings.Replace(m.server.URL, "//", "//"+id+":secret@", 1)+"/api/projects/"+id, "")
	for i := range b.persons {
		if err := b.call(ctx, http.MethodPost, "/members", object{"name": fmt.Sprint("Person ", i)}, &b.persons[i]); err != nil {
			return err
		}
	}
	return nil
}

func (m *iHateMoney) addBill(ctx context.Context, u user) error {
	b := &m.budgets[u.index]
	var id int
	err := b.call(ctx, http.MethodPost, "/bills", b.newBill(u), &id)
	b.bills = append(b.bills, id)
	return err
}

// deleteBill deletes the latest bill. A project with only one bill gets another one first.
func (m *iHateMoney) deleteBill(ctx context.Context, u user) error {
	b := &m.budgets[u.index]
	if len(b.bills) == 1 {
		if err := m.addBill(ctx, u); err != nil {
			return err
		}
	}
	last := b.bills[len(b.bills)-1]
	b.bills = b.bills[:len(b.bills)-1]
	return b.call(ctx, http.MethodDelete, fmt.Sprint("/bills/", last), nil, nil)
}

// newBill returns an expense of one person for two or three.
func (b *budget) newBill(u user) object {
	return object{
		"date": "2026-02-01", "what": pick(u, []string{"Groceries", "Rent", "Tickets"}), "amount": fmt.Sprint(1 + u.IntN(90)), "bill_type": "Expense",
		"payer": pick(u, b.persons[:]), "payed_for": b.persons[u.IntN(2):], //nolint:misspell // the name in its API
	}
}
