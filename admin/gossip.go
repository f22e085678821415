package admin

import (
	"context"
	"encoding/base64"
	"errors"
	"strings"
	"time"

	"shardproxy/admin/form"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// Gossip is the gossip with the other proxies, for the console to show its state and change its keys: a
// *gossip.Group.
type Gossip interface {
	Peers() []gossip.Peer
	Stats() gossip.Stats
	RingKeys(ctx context.Context) []gossip.PeerKeys
	AddKey(ctx context.Context, key []byte) ([]gossip.PeerKeys, error)
	UseKey(ctx context.Context, key gossip.KeyFingerprint) ([]gossip.PeerKeys, error)
	RemoveKey(ctx context.Context, key gossip.KeyFingerprint) ([]gossip.PeerKeys, error)
}

// gossipTime bounds a command that asks all peers.
const gossipTime = 30 * time.Second

const ringColumns = "peer fingerprint in_use error"

// gossipVerbs returns the verbs for the keys that encrypt gossip. The console accepts keys, but never shows them.
func gossipVerbs() []verb {
	return []verb{
		{
			name: "SHOW GOSSIP KEYS", help: "the keys of each proxy, by fingerprint; in_use is the one that encrypts",
			role: RoleStats, fields: fields(ringColumns),
			read: func(a *arguments) (reply, *wire.Error) {
				return ringReply(a, func(ctx context.Context, g Gossip) ([]gossip.PeerKeys, error) { return g.RingKeys(ctx), nil })
			},
		},
		ringVerb(new(form.AddKey).Name(), "'key'", "let all live proxies read what is encrypted with a key, in base64", func(a *arguments) ringStep {
			at := a.here()
			key, err := base64.StdEncoding.DecodeString(take[form.AddKey](a).Key)
			if n := len(key); err != nil || n != 16 && n != 24 && n != 32 {
				a.fail(at, "the key is not the base64 of 16, 24 or 32 bytes")
			}
			return func(ctx context.Context, g Gossip) ([]gossip.PeerKeys, error) { return g.AddKey(ctx, key) }
		}),
		ringVerb(new(form.UseKey).Name(), "fingerprint", "let all live proxies encrypt with a key that each of them has", func(a *arguments) ringStep {
			key := fingerprintOf(take[form.UseKey](a).Fingerprint)
			return func(ctx context.Context, g Gossip) ([]gossip.PeerKeys, error) { return g.UseKey(ctx, key) }
		}),
		ringVerb(new(form.RemoveKey).Name(), "fingerprint", "let all live proxies refuse a key that none of them uses", func(a *arguments) ringStep {
			key := fingerprintOf(take[form.RemoveKey](a).Fingerprint)
			return func(ctx context.Context, g Gossip) ([]gossip.PeerKeys, error) { return g.RemoveKey(ctx, key) }
		}),
	}
}

// ringStep changes or reads the key rings of all proxies.
type ringStep func(ctx context.Context, g Gossip) ([]gossip.PeerKeys, error)

func fingerprintOf(typed string) gossip.KeyFingerprint {
	return gossip.KeyFingerprint(strings.ToLower(typed))
}

// ringVerb returns the verb for one step of a key rotation.
func ringVerb(name, args, help string, read func(a *arguments) ringStep) verb {
	return verb{
		name: name, args: args, help: help, role: RoleAdmin, fields: fields(ringColumns), alone: true,
		read: func(a *arguments) (reply, *wire.Error) { return ringReply(a, read(a)) },
	}
}

// ringReply runs a step, and answers with the key rings of all proxies.
func ringReply(a *arguments, step ringStep) (reply, *wire.Error) {
	name, changes := a.verb.name, a.verb.role == RoleAdmin
	return func(ctx context.Context, s *session) ([][]any, *wire.Error) {
		g := s.console.cfg.Gossip
		if g == nil {
			return nil, wire.Errorf(wire.CodeFeatureNotSupported, "this proxy runs without gossip").
				WithHint("[gossip] in its configuration names an address and the keys.")
		}
		ctx, cancel := context.WithTimeout(ctx, gossipTime)
		defer cancel()
		rings, err := step(ctx, g)
		if err != nil {
			return nil, ringError(err)
		}
		if changes {
			s.console.cfg.Log.Info("gossip keys changed", "user", s.user, "from", s.client.Conn().RemoteAddr().String(), "command", name)
			s.warnOfDead(g)
		}
		return ringRows(rings), nil
	}, a.done()
}

// warnOfDead names the dead peers, which have not got the change. A peer that is only cut off will not find the
// others again.
func (s *session) warnOfDead(g Gossip) {
	for _, p := range g.Peers() {
		if p.Status == gossip.PeerDead {
			s.write(warning(codeWarning, "peer "+p.Name+" is dead for this proxy and was not told").
				WithHint("If it only is cut off, restart it with the same gossip.keys as the others.").AppendNotice(nil))
		}
	}
}

func ringRows(rings []gossip.PeerKeys) (rows [][]any) {
	for _, p := range rings {
		var why any
		if p.Err != nil {
			why = p.Err.Error()
		}
		if len(p.Keys) == 0 {
			rows = append(rows, []any{p.Peer, nil, nil, why})
		}
		for i, key := range p.Keys {
			rows = append(rows, []any{p.Peer, string(key), yesNo(i == 0), why})
		}
	}
	return rows
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func ringError(err error) *wire.Error {
	e := wire.Errorf(wire.CodeObjectNotInPrerequisite, "%v", err)
	var refused gossip.ErrKeyRefused
	switch {
	case errors.As(err, &refused):
		return e.WithHint("First GOSSIP KEY ADD, then GOSSIP KEY USE, then GOSSIP KEY REMOVE of the old key, each until SHOW GOSSIP KEYS has no errors.")
	case errors.Is(err, gossip.ErrUnknownKey):
		return e.WithHint("SHOW GOSSIP KEYS lists the fingerprints.")
	case errors.Is(err, gossip.ErrPlain):
		return e.WithHint("Put gossip.keys into the configuration of all proxies and restart them.")
	}
	return e
}
