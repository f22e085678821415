package topology

import "slices"

// PostgreSQL cannot prepare a transaction that has sent a notification, and clients listen on the first shard.
// So an event trigger that notifies is disabled on the others.

// OnlyNotifiesSQL is the condition that the function of event trigger e notifies, and changes nothing that the other shards would lack.
const OnlyNotifiesSQL = `EXISTS (SELECT FROM pg_catalog.pg_proc p, pg_catalog.regexp_replace(pg_catalog.lower(p.prosrc), E'''[^'']*''|--[^\n]*', ' ', 'g') code
	WHERE p.oid = e.evtfoid AND code ~ '[[:<:]](pg_)?notify[[:>:]]'
	AND code !~ '[[:<:]](execute|call|create|alter|drop|grant|revoke|comment|refresh|truncate|security)[[:>:]]'
	AND NOT EXISTS (SELECT FROM pg_catalog.pg_proc called, pg_catalog.regexp_matches(code, '([[:alnum:]_]+)"?[[:space:]]*[(]', 'g') word
		WHERE called.oid >= 16384 AND called.provolatile = 'v' AND pg_catalog.lower(called.proname) = word[1]))`

// DisableNotifyingSQL disables such event triggers on a shard that is not the first, as far as the role owns them.
const DisableNotifyingSQL = `DO $$ DECLARE one name; BEGIN
	FOR one IN SELECT e.evtname FROM pg_catalog.pg_event_trigger e WHERE e.evtenabled <> 'D' AND pg_catalog.pg_has_role(e.evtowner, 'USAGE') AND ` +
	OnlyNotifiesSQL + ` LOOP
		EXECUTE pg_catalog.format('ALTER EVENT TRIGGER %I DISABLE', one);
	END LOOP; END $$`

// EventFunctions returns the names of the functions of enabled event triggers.
func (s *Schema) EventFunctions() (names []string) {
	for _, name := range s.Implicit {
		if slices.ContainsFunc(s.Functions[name].Routines, func(r Routine) bool { return r.Event }) {
			names = append(names, name)
		}
	}
	return names
}
