package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// object is a JSON object.
type object = map[string]any

// client is one user's connection to the JSON API of an application. It keeps the cookie of its session.
type client struct {
	http          http.Client
	base          string
	token         string // for the header X-Auth-Token
	authorization string // for the header of that name
	cookie        *http.Cookie
}

func newClient(base, token string) *client {
	// Node.js closes an idle connection after five seconds, and a POST that meets that moment is not repeated.
	return &client{http: http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, base: base, token: token}
}

// get requests a page, and ignores its content.
func (c *client) get(ctx context.Context, path string) error {
	return c.call(ctx, http.MethodGet, path, nil, nil)
}

// call sends body and decodes the response into answer; both may be nil. A status that is no success is an error.
func (c *client) call(ctx context.Context, method, path string, body, answer any) error {
	var data []byte
	if body != nil {
		var err error
		if data, err = json.Marshal(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, c.base+path, bytes.NewReader(data))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept-Encoding", "identity")
	if c.token != "" {
		request.Header.Set("X-Auth-Token", c.token)
	}
	if c.authorization != "" {
		request.Header.Set("Authorization", c.authorization)
	}
	if c.cookie != nil {
		request.AddCookie(c.cookie)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if cookies := response.Cookies(); len(cookies) > 0 {
		c.cookie = cookies[0]
	}
	data, err = io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, data)
	case answer != nil:
		return json.Unmarshal(data, answer)
	}
	return nil
}
