package main

import (
	"context"
	"fmt"
	"net/url"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

const products = 48

// oscar is a shop made with the Django application Oscar, used through its pages by customers who are logged in.
type oscar struct {
	server    *harness.Application
	customers []customer
}

type customer struct {
	*browser
	inBasket int
}

func installOscar(ctx context.Context, dir string) (startFunc, error) {
	python, err := apps.InstallPython(ctx, "oscar", dir)
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		server, err := python.Start(ctx, dsn, fmt.Sprint("PRODUCTS=", products))
		return &oscar{server: server, customers: make([]customer, users)}, err
	}, err
}

func (o *oscar) stop() error { return o.server.Stop() }

func (o *oscar) setUp() []step { return []step{{inTurn: true, do: o.register}, {do: o.makeThumbnails}} }

func (o *oscar) mix() []request {
	// visit opens a page. If most is not 0, the path has a place for a number up to most.
	visit := func(path string, most int) action {
		return func(ctx context.Context, u user) error {
			address := path
			if most > 0 {
				address = fmt.Sprintf(path, 1+u.IntN(most))
			}
			_, err := o.customers[u.index].open(ctx, address, nil)
			return err
		}
	}
	return []request{
		{"open a product", 35, visit("/catalogue/book_%d/", products)},
		{"browse the catalogue", 28, visit("/catalogue/ranges/books/?page=%d", 4)},
		{"add to the basket", 12, o.addToBasket},
		{"open the basket", 9, visit("/basket/", 0)},
		{"list own orders", 4, visit("/accounts/orders/", 0)},
		{"check out", 3, o.checkOut},
		{"add to the wish list", 3, func(ctx context.Context, u user) error {
			_, err := o.customers[u.index].submit(ctx, fmt.Sprintf("/accounts/wishlists/add/%d/", 1+u.IntN(products)), url.Values{})
			return err
		}},
		{"list wish lists", 2, visit("/accounts/wishlists/", 0)},
		{"profile", 2, visit("/accounts/profile/", 0)},
		{"log in", 2, func(ctx context.Context, u user) error {
			return o.enter(ctx, u, "/accounts/login/", url.Values{"login-username": {u.email()}, "login-password": {"secret"}, "login_submit": {"1"}})
		}},
	}
}

func (o *oscar) register(ctx context.Context, u user) error {
	return o.enter(ctx, u, "/accounts/register/", url.Values{"email": {u.email()}, "password1": {"secret"}, "password2": {"secret"}})
}

// makeThumbnails lets the first customer open the pages with pictures. Oscar stores each size of a picture when it is first shown.
func (o *oscar) makeThumbnails(ctx context.Context, u user) error {
	if u.index > 0 {
		return nil
	}
	for _, path := range []string{"/catalogue/ranges/books/", "/catalogue/book_1/"} {
		if _, err := o.customers[0].open(ctx, path, nil); err != nil {
			return err
		}
	}
	return o.addToBasket(ctx, u)
}

// enter starts a new session by the form on a page.
func (o *oscar) enter(ctx context.Context, u user, path string, form url.Values) (err error) {
	c := &o.customers[u.index]
	if c.browser, err = newBrowser(o.server.URL); err != nil {
		return err
	}
	if _, err = c.open(ctx, path, nil); err != nil {
		return err
	}
	_, err = c.submit(ctx, path, form)
	return err
}

func (o *oscar) addToBasket(ctx context.Context, u user) error {
	c := &o.customers[u.index]
	c.inBasket++
	p, err := c.submit(ctx, fmt.Sprintf("/basket/add/%d/", 1+u.IntN(products)), url.Values{"quantity": {"1"}})
	if err == nil {
		_, err = p.find(`(been added)`)
	}
	return err
}

// checkOut orders what is in the basket. A customer whose basket is empty adds a product first.
func (o *oscar) checkOut(ctx context.Context, u user) error {
	c := &o.customers[u.index]
	if c.inBasket == 0 {
		if err := o.addToBasket(ctx, u); err != nil {
			return err
		}
	}
	c.inBasket = 0
	address := url.Values{
		"first_name": {"Ann"}, "last_name": {"Reader"}, "line1": {fmt.Sprint(1+u.index, " High Street")}, "line4": {"London"}, "postcode": {"N12 9ET"},
	}
	if _, err := c.submit(ctx, "/checkout/shipping-address/", address); err != nil {
		return err
	}
	p, err := c.submit(ctx, "/checkout/preview/", url.Values{"action": {"place_order"}})
	if err == nil && p.path != "/checkout/thank-you/" {
		err = fmt.Errorf("the order has led to %s: %s", p.path, p.html)
	}
	return err
}
