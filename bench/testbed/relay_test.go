package testbed

import (
	"io"
	"net"
	"testing"
)

func TestTrips(t *testing.T) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var r Relay
	defer r.stop()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(l, err)
	defer l.Close()
	address, err := r.listen(l.Addr().String())
	must(address, err)
	// A lower-case letter is a request on that connection, and an upper-case letter an answer.
	ends := map[rune][2]net.Conn{}
	for _, name := range "ab" {
		client, err := net.Dial("tcp", address.String())
		must(client, err)
		defer client.Close()
		server, err := l.Accept()
		must(server, err)
		defer server.Close()
		ends[name], ends[name-'a'+'A'] = [2]net.Conn{client, server}, [2]net.Conn{server, client}
	}
	for script, want := range map[string]int{"": 0, "aA": 1, "aAaA": 2, "aAbB": 2, "abAB": 1, "aaAA": 1, "abAaAB": 2, "aAabBAbB": 3} {
		got, err := r.Trips(func() error {
			for _, step := range script {
				must(ends[step][0].Write([]byte{0}))
				must(io.ReadFull(ends[step][1], []byte{0}))
			}
			return nil
		})
		if got != want || err != nil {
			t.Errorf("Trips(%q) = %d, %v, want %d", script, got, err, want)
		}
	}
}
