package inspect

import (
	"strconv"

	"shardproxy/topology"
)

// triggersSQL returns the query for triggers. It also returns rewrite rules, as triggers without a function.
func triggersSQL(some bool) string {
	return `
		SELECT t.tgrelid, t.tgtype, (t.tgtype & 67) = 3, (t.tgtype & 1) = 1, (t.tgtype & 2) = 2, t.tginitdeferred, ` +
		`t.tgdeferrable, strpos(pg_get_triggerdef(t.oid), 'pg_trigger_depth') > 0,
		       strpos(pg_get_triggerdef(t.oid), '` + topology.CopyingSetting + `') > 0, coalesce(t.tgoldtable, ''), coalesce(t.tgnewtable, ''),
		       CASE WHEN t.tgqual IS NOT NULL AND EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_trigger'::regclass AND d.objid = t.oid
				AND d.refclassid = 'pg_proc'::regclass AND d.refobjid <> t.tgfoid) THEN pg_get_triggerdef(t.oid) ELSE '' END,
		       pn.nspname, p.proname, g.lanname, p.prosrc, CASE WHEN t.tgqual IS NOT NULL` +
		` OR t.tgattr::text <> '' THEN pg_get_triggerdef(t.oid) ELSE '' END, t.tgname
		FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid JOIN pg_namespace pn ON pn.oid = p.pronamespace JOIN pg_language g ON g.oid = p.prolang
		JOIN pg_class c ON c.oid = t.tgrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE NOT t.tgisinternal AND t.tgenabled <> 'D' AND NOT ` + ownTrigger + ` AND ` + UserNamespace + among("t.tgrelid", some) + `
		UNION ALL SELECT r.ev_class, 31, true, true, true, false, false, false, false, '', '', '', '', '', '', '', '', r.rulename` +
		` FROM pg_rewrite r WHERE r.rulename <> '_RETURN'` + among("r.ev_class", some) + `
		ORDER BY 1, 18, 2` // in the order in which they fire
}

func (l *loader) takeTriggers(rows [][]string) error {
	for _, row := range rows {
		f, err := newFields(row, 18)
		if err != nil {
			return err
		}
		table := l.tables[f.oid()]
		events, err := strconv.ParseInt(f.text(), 10, 16)
		trigger := topology.Trigger{
			Events: topology.TriggerEvents(events) & (topology.OnInsert | topology.OnDelete | topology.OnUpdate | topology.OnTruncate),
			Rows:   f.bool(), Each: f.bool(), Before: f.bool(), Late: f.bool(), Defers: f.bool(), Deep: f.bool(), Guarded: f.bool(),
		}
		for range 2 {
			if name := f.text(); name != "" {
				trigger.Passed = append(trigger.Passed, name)
			}
		}
		trigger.When = f.text()
		trigger.Function = topology.TableName{Schema: f.text(), Name: f.text()}
		trigger.Language, trigger.Source = f.text(), topology.WithoutDeferred(f.text())
		trigger.Narrowed = f.text()
		if f.err != nil || err != nil {
			return f.err
		}
		if table != nil {
			table.Fires = append(table.Fires, trigger)
		}
	}
	return nil
}
