package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
)

// browser is one user's connection to an application with HTML forms. It keeps cookies and follows redirects.
type browser struct {
	http http.Client
	base string
}

// webPage is what a browser shows after a request.
type webPage struct {
	path, html string
	redirected bool
}

func newBrowser(base string) (*browser, error) {
	jar, err := cookiejar.New(nil)
	return &browser{http: http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}, base: base}, err
}

// open requests a page, or posts a form if form is not nil. Any status but 200 is an error.
func (b *browser) open(ctx context.Context, path string, form url.Values) (webPage, error) {
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, b.base+path, strings.NewReader(form.Encode()))
	if err != nil {
		return webPage{}, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, cookie := range b.http.Jar.Cookies(request.URL) {
		if cookie.Name == "csrftoken" { // Django accepts the header in place of a hidden field
			request.Header.Set("X-CSRFToken", cookie.Value)
		}
	}
	response, err := b.http.Do(request)
	if err != nil {
		return webPage{}, err
	}
	defer response.Body.Close()
	html, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, html)
	}
	return webPage{path: response.Request.URL.Path, html: string(html), redirected: response.Request.Response != nil}, err
}

// submit posts a form that leads to another page if the application accepts it.
func (b *browser) submit(ctx context.Context, path string, form url.Values) (webPage, error) {
	p, err := b.open(ctx, path, form)
	if err == nil && !p.redirected {
		err = fmt.Errorf("POST %s: the form was not accepted: %s", path, p.html)
	}
	return p, err
}

// find returns what the one group of pattern matches first.
func (p webPage) find(pattern string) (string, error) {
	found := regexp.MustCompile(pattern).FindStringSubmatch(p.html)
	if found == nil {
		return "", fmt.Errorf("%s does not match %s: %s", p.path, pattern, p.html)
	}
	return found[1], nil
}
