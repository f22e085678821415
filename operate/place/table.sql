-- One table, as JSON: see the type table. The search path has only its schema. The proxy shows the catalogs as the application wrote them.
WITH t AS (
	SELECT c.*, quote_ident(c.relname) AS name, c.relnamespace::regnamespace::text AS home FROM pg_class c WHERE c.oid = $1::regclass
), columns AS (
	SELECT a.*, quote_ident(a.attname) AS name FROM t JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum > 0 AND NOT a.attisdropped
), sequences AS (
	SELECT s.*, q.relacl, q.relowner, quote_ident(q.relname) AS name, a.name AS of, a.attidentity, d.deptype = 'i' AS identity
	FROM columns a JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = a.attrelid AND d.refobjsubid = a.attnum AND d.classid = 'pg_class'::regclass
	JOIN pg_sequence s ON s.seqrelid = d.objid JOIN pg_class q ON q.oid = s.seqrelid
), indexes AS (
	SELECT i.*, x.reloptions, x.reltablespace, quote_ident(x.relname) AS name, k.oid AS of FROM t JOIN pg_index i ON i.indrelid = t.oid JOIN pg_class x ON x.oid = i.indexrelid
	LEFT JOIN pg_constraint k ON k.conrelid = t.oid AND k.conindid = x.oid AND k.contype IN ('p', 'u', 'x')
), triggers AS (
	SELECT g.*, quote_ident(g.tgname) AS name FROM t JOIN pg_trigger g ON g.tgrelid = t.oid JOIN pg_proc p ON p.oid = g.tgfoid
	WHERE (NOT g.tgisinternal OR g.tgparentid <> 0 AND p.pronamespace <> 'pg_catalog'::regnamespace) AND p.pronamespace::regnamespace::text <> 'shardproxy_place'
), views AS (
	SELECT DISTINCT v.oid, v.relkind, v.relpersistence, v.reloptions FROM t JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid AND d.classid = 'pg_rewrite'::regclass
	JOIN pg_rewrite r ON r.oid = d.objid JOIN pg_class v ON v.oid = r.ev_class
), rights AS (
	SELECT 'TABLE ' || t.name AS object, '' AS of, t.relacl AS acl, t.relowner AS owner FROM t
	UNION ALL SELECT 'TABLE ' || t.name, ' (' || a.name || ')', a.attacl, NULL FROM t, columns a
	UNION ALL SELECT 'SEQUENCE ' || s.name, '', s.relacl, s.relowner FROM sequences s WHERE s.identity
), steps(phase, step, sql) AS (
	SELECT 'early', 1, format('ALTER TABLE %s ALTER %s ADD GENERATED %s AS IDENTITY (SEQUENCE NAME shardproxy_place.%s START %s INCREMENT %s MINVALUE %s MAXVALUE %s CACHE %s %s)', t.name, s.of,
		CASE s.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, s.name, s.seqstart, s.seqincrement, s.seqmin, s.seqmax, s.seqcache, CASE WHEN s.seqcycle THEN 'CYCLE' END)
		FROM t, sequences s WHERE s.identity
	UNION ALL SELECT CASE WHEN k.convalidated THEN 'early' ELSE 'late' END, 2, format('ALTER TABLE %s ADD CONSTRAINT %I %s', t.name, k.conname, pg_get_constraintdef(k.oid))
		FROM t JOIN pg_constraint k ON k.conrelid = t.oid AND k.contype IN ('c', 'p', 'u', 'x') AND (k.convalidated OR k.conislocal)
	UNION ALL SELECT 'early', 1, format('ALTER TABLE %s SET (shardproxy.id_entries = off)', t.name) -- ONLY: the proxy then shows its own triggers too
		FROM t JOIN ONLY pg_trigger g ON g.tgrelid = t.oid AND g.tgname = 'shardproxy_given_only'
	UNION ALL SELECT 'early', 2, pg_get_indexdef(i.indexrelid, 0, true) FROM indexes i WHERE i.of IS NULL
	UNION ALL SELECT 'early', 3, format('ALTER INDEX %s SET (%s)', i.name, array_to_string(i.reloptions, ', ')) FROM indexes i WHERE i.of IS NOT NULL AND i.reloptions IS NOT NULL
	UNION ALL SELECT 'early', 3, format('ALTER TABLE %s CLUSTER ON %s', t.name, i.name) FROM t, indexes i WHERE i.indisclustered
	UNION ALL SELECT 'early', 3, format('ALTER TABLE %s REPLICA IDENTITY %s', t.name, coalesce((SELECT 'USING INDEX ' || i.name FROM indexes i WHERE i.indisreplident),
		CASE t.relreplident WHEN 'f' THEN 'FULL' ELSE 'NOTHING' END)) FROM t WHERE t.relreplident <> 'd'
	UNION ALL SELECT 'early', 3, format('ALTER TABLE %s SET (%s)', t.name, o) FROM t, unnest(t.reloptions) o
	UNION ALL SELECT 'early', 3, format('ALTER TABLE %s SET (toast.%s)', t.name, o) FROM t JOIN pg_class x ON x.oid = t.reltoastrelid, unnest(x.reloptions) o
	UNION ALL SELECT 'early', 3, format('ALTER TABLE %s ALTER %s SET (%s)', t.name, a.name, o) FROM t, columns a, unnest(a.attoptions) o
	UNION ALL SELECT 'early', 3, format('ALTER TABLE %s ALTER %s SET STATISTICS %s', t.name, a.name, a.attstattarget) FROM t, columns a WHERE a.attstattarget >= 0
	UNION ALL SELECT o.phase, 9, format('COMMENT ON %s IS %L', o.name, d.description) FROM (
		SELECT 'early', 'TABLE ' || t.name, t.oid, 'pg_class'::regclass FROM t
		UNION ALL SELECT 'early', 'INDEX ' || i.name, i.indexrelid, 'pg_class'::regclass FROM indexes i
		UNION ALL SELECT 'early', 'SEQUENCE ' || s.name, s.seqrelid, 'pg_class'::regclass FROM sequences s WHERE s.identity
		UNION ALL SELECT 'late', format('CONSTRAINT %I ON %s', k.conname, t.name), k.oid, 'pg_constraint'::regclass FROM t JOIN pg_constraint k ON k.conrelid = t.oid AND k.contype <> 'f'
		UNION ALL SELECT 'late', format('TRIGGER %s ON %s', g.name, t.name), g.oid, 'pg_trigger'::regclass FROM t, triggers g
		UNION ALL SELECT 'late', format('POLICY %I ON %s', p.polname, t.name), p.oid, 'pg_policy'::regclass FROM t JOIN pg_policy p ON p.polrelid = t.oid
	) o(phase, name, oid, class) JOIN pg_description d ON d.objoid = o.oid AND d.classoid = o.class AND d.objsubid = 0

	UNION ALL SELECT 'grant', 1, format('REVOKE ALL ON %s FROM %s', r.object, r.owner::regrole) FROM rights r WHERE r.acl IS NOT NULL AND r.owner IS NOT NULL
	UNION ALL SELECT 'grant', 2, format('GRANT %s ON %s TO %s%s', string_agg(g.privilege_type || r.of, ', ' ORDER BY g.privilege_type, r.of), r.object,
		CASE g.grantee WHEN 0 THEN 'PUBLIC' ELSE g.grantee::regrole::text END, CASE WHEN g.is_grantable THEN ' WITH GRANT OPTION' END)
		FROM rights r, aclexplode(r.acl) g GROUP BY r.object, g.grantee, g.is_grantable

	UNION ALL SELECT 'late', 3, pg_get_triggerdef(g.oid, true) FROM triggers g WHERE g.tgparentid = 0
	UNION ALL SELECT 'late', 4, format('ALTER TABLE ONLY %s %s TRIGGER %s', t.name, CASE g.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE' END, g.name)
		FROM t, triggers g WHERE g.tgenabled <> 'O'
	UNION ALL SELECT 'late', 5, format('CREATE POLICY %I ON %s AS %s FOR %s TO %s%s%s', p.policyname, t.name, p.permissive, p.cmd,
		(SELECT string_agg(quote_ident(r), ', ') FROM unnest(p.roles) r), ' USING (' || p.qual || ')', ' WITH CHECK (' || p.with_check || ')')
		FROM t JOIN pg_namespace n ON n.oid = t.relnamespace JOIN pg_policies p ON p.schemaname = n.nspname AND p.tablename = t.relname
	UNION ALL SELECT 'late', 6, format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', t.name) FROM t WHERE t.relrowsecurity
	UNION ALL SELECT 'late', 7, format('CREATE OR REPLACE VIEW %s.%I%s AS %s', c.relnamespace::regnamespace, c.relname, ' WITH (' || array_to_string(v.reloptions, ', ') || ')', pg_get_viewdef(v.oid))
		FROM views v JOIN pg_class c ON c.oid = v.oid

	-- ALTER SEQUENCE keeps others from drawing a number
	UNION ALL SELECT 'leave', 1, format('ALTER SEQUENCE %s.%s %s', t.home, s.name, CASE WHEN s.identity THEN 'CACHE ' || s.seqcache ELSE 'OWNED BY NONE' END) FROM t, sequences s
	UNION ALL SELECT 'leave', 2, format('SELECT pg_catalog.setval(%L, last_value, is_called) FROM %s.%s', 'shardproxy_place.' || s.name, t.home, s.name) FROM t, sequences s WHERE s.identity
	UNION ALL SELECT 'arrive', 1, format('ALTER SEQUENCE %1$s.%2$s OWNED BY %1$s.%3$s.%4$s', t.home, s.name, t.name, s.of) FROM t, sequences s WHERE NOT s.identity
), sql AS (
	SELECT json_object_agg(phase, list) AS of FROM (SELECT phase, json_agg(sql ORDER BY step, sql) AS list FROM steps GROUP BY phase) s
), reasons(why) AS (
	SELECT 'it has no primary key' FROM t WHERE NOT t.relispartition AND NOT EXISTS (SELECT FROM indexes i WHERE i.indisprimary)
	UNION ALL SELECT 'it is no plain table' FROM t WHERE t.relkind NOT IN ('r', 'p') OR t.relpersistence <> 'p' OR t.reloftype <> 0 OR t.reltablespace <> 0
		OR t.relam NOT IN (0, (SELECT oid FROM pg_am WHERE amname = 'heap')) OR t.relkind = 'r' AND NOT t.relispartition AND EXISTS (SELECT FROM pg_inherits WHERE t.oid IN (inhrelid, inhparent))
	UNION ALL SELECT format('index %s is invalid, or has a tablespace', i.name) FROM indexes i WHERE NOT i.indisvalid OR i.reltablespace <> 0
	UNION ALL SELECT format('%s uses it', v.oid::regclass) FROM views v WHERE v.relkind <> 'v' OR v.relpersistence <> 'p'
	UNION ALL SELECT format('it is in publication %I', p.pubname) FROM t JOIN pg_namespace n ON n.oid = t.relnamespace
		JOIN pg_publication_tables p ON p.schemaname = n.nspname AND p.tablename = t.relname
	UNION ALL SELECT 'it has a security label, or belongs to an extension' FROM t WHERE EXISTS (SELECT FROM pg_seclabel l WHERE l.objoid = t.oid AND l.classoid = 'pg_class'::regclass)
		OR EXISTS (SELECT FROM pg_depend d WHERE d.objid = t.oid AND d.classid = 'pg_class'::regclass AND d.deptype = 'e')
	UNION ALL SELECT 'new tables get default privileges' FROM pg_default_acl d JOIN pg_roles r ON r.oid = d.defaclrole
		WHERE r.rolname = current_user AND d.defaclnamespace = 0 AND d.defaclobjtype IN ('r', 'S')
	UNION ALL SELECT format('%s depends on it', pg_describe_object(d.classid, d.objid, d.objsubid)) FROM t JOIN pg_type y ON y.oid = t.reltype, pg_depend d
		WHERE d.refclassid = 'pg_type'::regclass AND d.refobjid IN (y.oid, y.typarray) AND d.deptype <> 'i' AND d.classid <> 'pg_rewrite'::regclass
		OR d.refclassid = 'pg_class'::regclass AND d.refobjid IN (SELECT s.seqrelid FROM sequences s WHERE s.identity)
		OR d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid AND d.deptype <> 'i' AND NOT (
			d.classid IN ('pg_class'::regclass, 'pg_constraint'::regclass, 'pg_attrdef'::regclass, 'pg_trigger'::regclass, 'pg_rewrite'::regclass)
			OR d.classid = 'pg_policy'::regclass AND d.objid IN (SELECT p.oid FROM pg_policy p WHERE p.polrelid = t.oid))
)
SELECT json_build_object('Name', t.relname, 'Owner', t.relowner::regrole::text, 'Keeps', (SELECT min(why) FROM reasons),
	'Hides', t.relrowsecurity, 'Forces', t.relforcerowsecurity, 'Hidden', row_security_active(t.oid),
	'PartitionBy', CASE t.relkind WHEN 'p' THEN pg_get_partkeydef(t.oid) END, 'Bound', pg_get_expr(t.relpartbound, t.oid),
	'Partitions', (SELECT json_agg(json_build_object('Schema', n.nspname, 'Name', c.relname) ORDER BY n.nspname, c.relname)
		FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_namespace n ON n.oid = c.relnamespace WHERE i.inhparent = t.oid),
	'Attached', (SELECT string_agg(i.xmin::text, ' ' ORDER BY i.inhrelid) FROM pg_inherits i WHERE i.inhparent = t.oid),
	'Shape', (SELECT string_agg(concat_ws(' ', a.name, format_type(a.atttypid, a.atttypmod), a.attcollation::regcollation, a.attnotnull, a.attgenerated, a.attstorage, a.attcompression,
		pg_get_expr(d.adbin, d.adrelid), col_description(a.attrelid, a.attnum)), ', ' ORDER BY a.attnum) FROM columns a LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum),
	'Columns', (SELECT json_agg(a.attname ORDER BY a.attnum) FROM columns a WHERE a.attgenerated = ''),
	'Key', (SELECT json_agg(a.attname ORDER BY u.at) FROM pg_constraint k, unnest(k.conkey) WITH ORDINALITY u(num, at) JOIN columns a ON a.attnum = u.num WHERE k.conrelid = t.oid AND k.contype = 'p'),
	'Early', sql.of -> 'early', 'Grants', sql.of -> 'grant', 'Late', sql.of -> 'late', 'Leave', sql.of -> 'leave', 'Arrive', sql.of -> 'arrive',
	'ForeignKeys', (SELECT json_agg(json_build_object('Name', k.conname, 'Definition', regexp_replace(pg_get_constraintdef(k.oid), ' NOT VALID$', ''), 'Valid', k.convalidated,
			'Comment', quote_literal(obj_description(k.oid, 'pg_constraint')), 'Partitioned', c.relkind = 'p',
			'ChildHidden', c.relforcerowsecurity AND row_security_active(c.oid), 'ParentHidden', p.relforcerowsecurity AND row_security_active(p.oid),
			'Child', json_build_object('Schema', cn.nspname, 'Name', c.relname), 'Parent', json_build_object('Schema', pn.nspname, 'Name', p.relname),
			'Columns', (SELECT json_agg(a.attname ORDER BY u.at) FROM unnest(k.conkey) WITH ORDINALITY u(num, at) JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = u.num),
			'To', (SELECT json_agg(a.attname ORDER BY u.at) FROM unnest(k.confkey) WITH ORDINALITY u(num, at) JOIN pg_attribute a ON a.attrelid = p.oid AND a.attnum = u.num))
			ORDER BY cn.nspname, c.relname, k.conname)
		FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace cn ON cn.oid = c.relnamespace JOIN pg_class p ON p.oid = k.confrelid JOIN pg_namespace pn ON pn.oid = p.relnamespace
		WHERE k.contype = 'f' AND k.conparentid = 0 AND t.oid IN (k.conrelid, k.confrelid) AND cn.nspname <> 'shardproxy_place'))
FROM t, sql
