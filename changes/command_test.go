package changes

import (
	"strings"
	"testing"

	"shardproxy/wire/replication"
)

// commands has what real consumers send, and what a shard then gets.
var commands = map[string]string{
	`CREATE_REPLICATION_SLOT "a" LOGICAL "pgoutput" ( SNAPSHOT 'nothing')`:        `CREATE_REPLICATION_SLOT "a" LOGICAL pgoutput NOEXPORT_SNAPSHOT`,
	`CREATE_REPLICATION_SLOT "a" LOGICAL pgoutput (TWO_PHASE, SNAPSHOT 'use')`:    `CREATE_REPLICATION_SLOT "a" LOGICAL pgoutput USE_SNAPSHOT`,
	`CREATE_REPLICATION_SLOT A TEMPORARY LOGICAL pgoutput TWO_PHASE USE_SNAPSHOT`: `CREATE_REPLICATION_SLOT "a" TEMPORARY LOGICAL pgoutput USE_SNAPSHOT`,
	`CREATE_REPLICATION_SLOT a  LOGICAL pgoutput ;`:                               `CREATE_REPLICATION_SLOT "a" LOGICAL pgoutput EXPORT_SNAPSHOT`,
	`CREATE_REPLICATION_SLOT a LOGICAL pgoutput (FAILOVER true)`:                  `CREATE_REPLICATION_SLOT "a" LOGICAL pgoutput (SNAPSHOT 'export', FAILOVER)`,

	`START_REPLICATION SLOT "a" LOGICAL 1/A (streaming 'on', two_phase 'on', publication_names '"it''s","p, (q)"')`: "" +
		`START_REPLICATION SLOT "a" LOGICAL 1/A (messages 'true', "publication_names" '"it''s","p, (q)"')`,
	`START_REPLICATION SLOT a LOGICAL 0/0 ("proto_version" '1', "messages" 'false')`: "" +
		`START_REPLICATION SLOT "a" LOGICAL 0/0 (messages 'true', "proto_version" '1')`,
}

func TestCommandsForShards(t *testing.T) {
	for sql, want := range commands {
		c, err := parseCommand(sql)
		if err != nil {
			t.Errorf("parseCommand(%s): %v", sql, err)
			continue
		}
		got := replication.StartSQL(c.slot, c.from, c.options)
		if strings.HasPrefix(sql, createSlot) {
			got = c.createSQL(c.slot)
		}
		if got != want {
			t.Errorf("for %s a shard gets\n%s, want\n%s", sql, got, want)
		}
	}
}

// FuzzParseCommand checks that a command is refused, or has a name that needs no escaping.
func FuzzParseCommand(f *testing.F) {
	for sql := range commands {
		f.Add(sql)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		if c, err := parseCommand(sql); err == nil && c != nil && strings.ContainsAny(c.slot, `"' `) {
			t.Errorf("parseCommand(%q) takes the name %q", sql, c.slot)
		}
	})
}
