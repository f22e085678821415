package inspect

import "regexp"

// PostgreSQL starts every node of a plan, also those that never run, and that is half of the time for describing one table. So the facts that few tables have
// are in a query of their own.

// hasExpressions is the condition that expressionsSQL may find something for table c.
const hasExpressions = `(c.relkind = 'p' OR c.relchecks > 0 OR c.relrowsecurity OR c.relkind = 'r'` +
	` AND EXISTS (SELECT FROM pg_constraint k WHERE k.contypid >= 16384)
	OR ` + insertsColumns + `)`

// insertsColumns is the condition that a role has the privilege INSERT for single columns of table c.
const insertsColumns = `EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attacl::text LIKE '%=a%' OFFSET 0)`

// checksSQL gives the CHECKs that call functions of users, of table c and of the domains in its columns: see topology.Table. The column takes the place of
// a domain's VALUE. If the domain is inside an array or a row, a subscript stands for some part of the column.
const checksSQL = `(SELECT json_agg(k.test ORDER BY k.test) FROM (
			SELECT k.oid, pg_get_expr(k.conbin, k.conrelid) FROM pg_constraint k WHERE c.relchecks > 0 AND k.conrelid = c.oid AND k.contype = 'c'
			UNION ALL (WITH RECURSIVE held(type, value) AS (
				SELECT a.atttypid, quote_ident(a.attname) FROM pg_attribute a WHERE c.relkind IN ('r', 'p') AND a.attrelid = c.oid AND a.atttypid >= 16384
				UNION SELECT i.type, h.value || CASE WHEN y.typtype = 'd' THEN '' ELSE '[1]' END FROM held h JOIN pg_type y ON y.oid = h.type,
					unnest(ARRAY[y.typbasetype, y.typelem] || ARRAY(SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = y.typrelid)) i(type)` +
	` WHERE i.type >= 16384)
				SELECT k.oid, regexp_replace(pg_get_expr(k.conbin, 0), '[[:<:]]VALUE[[:>:]]', h.value, 'g')` +
	` FROM held h JOIN pg_constraint k ON k.contypid = h.type AND k.contype = 'c')
			) k(oid, test) WHERE EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_constraint'::regclass` +
	` AND d.objid = k.oid AND d.refclassid = 'pg_proc'::regclass))`

// filtersSQL gives the conditions of those policies of table c that call functions of users: see topology.Table.
const filtersSQL = `CASE WHEN c.relrowsecurity THEN (SELECT json_agg(e.test ORDER BY e.test)
			FROM pg_policy p, unnest(ARRAY[pg_get_expr(p.polqual, p.polrelid), pg_get_expr(p.polwithcheck, p.polrelid)]) e(test)` +
	` WHERE p.polrelid = c.oid AND e.test IS NOT NULL
			AND EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_policy'::regclass AND d.objid = p.oid AND d.refclassid = 'pg_proc'::regclass)) END`

// conditionsSQL gives the conditions of all policies of table c.
const conditionsSQL = `CASE WHEN c.relrowsecurity THEN (SELECT json_agg(e.test ORDER BY e.test)
			FROM pg_policy p, unnest(ARRAY[pg_get_expr(p.polqual, p.polrelid), pg_get_expr(p.polwithcheck, p.polrelid)]) e(test)` +
	` WHERE p.polrelid = c.oid AND e.test IS NOT NULL) END`

// usingSQL gives the policies of table c: see topology.Policy.
const usingSQL = `CASE WHEN c.relrowsecurity` +
	` THEN (SELECT json_agg(json_build_object('Name', p.polname, 'Condition', pg_get_expr(p.polqual, p.polrelid)) ORDER BY p.polname)
			FROM pg_policy p WHERE p.polrelid = c.oid AND p.polqual IS NOT NULL) END`

// ofSession is a pattern for stored expressions that read or change the session: see topology.Table.OfSession.
const ofSession = `set_config|current_setting|advisory_lock|_privilege|pg_has_role|USER|CURRENT_ROLE`

var readsSession = regexp.MustCompile(ofSession)

// sessionChecksSQL gives the CHECKs of table c that match ofSession.
const sessionChecksSQL = `CASE WHEN c.relchecks > 0 THEN (SELECT json_agg(e.test ORDER BY e.test)` +
	` FROM pg_constraint k, pg_get_expr(k.conbin, k.conrelid) e(test)
			WHERE k.conrelid = c.oid AND k.contype = 'c' AND e.test ~ '` + ofSession + `') END`

// ofTime is a pattern for stored expressions that read the time of the transaction.
const ofTime = `(^|[^._[:alnum:]])(now|transaction_timestamp|statement_timestamp)[(][)]|CURRENT_DATE|CURRENT_TIME|LOCALTIME`

var readsTime = regexp.MustCompile(ofTime)

// timeCheckSQL tells whether a CHECK of table c matches ofTime.
const timeCheckSQL = `c.relchecks > 0 AND EXISTS (SELECT FROM pg_constraint k
			WHERE CASE WHEN k.conrelid = c.oid AND k.contype = 'c' THEN pg_get_expr(k.conbin, k.conrelid) END ~ '` + ofTime + `' AND k.conrelid = c.oid)`

// expressionsSQL returns the query for partition keys, CHECKs and policies.
func expressionsSQL(some bool) string {
	return `
		SELECT c.oid, CASE WHEN c.relkind = 'p' THEN (SELECT json_agg(a.attname) FROM pg_partitioned_table d` +
		` JOIN pg_attribute a ON a.attrelid = d.partrelid AND a.attnum = ANY (d.partattrs)
		               WHERE d.partrelid = c.oid) END, ` + checksSQL + `, ` + filtersSQL + `, ` + conditionsSQL + `, ` + sessionChecksSQL + `, ` + usingSQL + `,
		       ` + timeCheckSQL + ` OR ` + insertsColumns + `
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE ` + hasExpressions + ` AND ` + UserNamespace + among("c.oid", some)
}

func (l *loader) takeExpressions(rows [][]string) error {
	for _, row := range rows {
		f, err := newFields(row, 8)
		if err != nil {
			return err
		}
		if t := l.tables[f.oid()]; t != nil {
			var ofChecks []string
			f.json(&t.Divided, &t.Checks, &t.Filters, &t.Conditions, &ofChecks, &t.Using)
			t.OfSession = append(ofChecks, t.OfSession...)
			t.KeepsOwnTime = f.bool()
		}
		if f.err != nil {
			return f.err
		}
	}
	return nil
}
