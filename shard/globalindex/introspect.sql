-- What clients see of the system catalogs. Schema shardproxy_catalog has views and functions with the names and columns of those in pg_catalog and
-- information_schema, which show the schema as the application wrote it: without what is ours, and with foreign keys that lead to the table which they
-- name, not to our table of its keys. The proxy puts them in the place of the others (package router).
--
-- Each catalog has a view; one with the system columns, such as tableoid; and for both a function with the same rows, for a session that may not read
-- views of users, as that of pg_dump.
--
-- The database has the name by which clients connect (topology.DatabaseSetting), wherever a catalog shows its name or a function takes it.
--
-- pg_upgrade must be able to create them on a server whose catalogs have other columns. So in the end each view reads a function whose body is only a text, which
-- the planner inlines. After pg_upgrade a view fails if it names a column that is gone, until this script runs again.
--
-- They are made anew only if this text or the server's version has changed, as views in use would have to be waited for.

DO $introspect$
DECLARE
	stamp text := pg_catalog.concat(pg_catalog.md5(pg_catalog.concat(pg_catalog.current_query(), pg_catalog.version())), ' ', pg_catalog.current_setting('server_version_num')); -- see ViewsMadeFor
	path text := pg_catalog.current_setting('search_path');
	level text := pg_catalog.current_setting('client_min_messages');
	ours CONSTANT text := '(''shardproxy''::regnamespace, ''shardproxy_index''::regnamespace, ''shardproxy_catalog''::regnamespace)';
	mark CONSTANT text := E'\n-- shardproxy runs some of these statements on other shards. This was written:\n'; -- see topology.WithErrands
	written CONSTANT text := pg_catalog.format('CASE WHEN strpos(c.prosrc, %1$L) > 0 THEN regexp_replace("left"(split_part(c.prosrc, %1$L, 2), -1), ''^--'', '''', ''gn'') ELSE c.prosrc END', mark);
	renamed CONSTANT text := 'CASE WHEN c.%1$I = pg_catalog.current_database() THEN shardproxy_catalog.current_database() ELSE c.%1$I END';
	found record;
	name text;
	query text;
	columns text;
BEGIN
	PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true), pg_catalog.set_config('client_min_messages', 'warning', true);
	IF obj_description(to_regnamespace('shardproxy_catalog'), 'pg_namespace') IS DISTINCT FROM stamp OR to_regclass('shardproxy_catalog.pg_constraint') IS NULL THEN
		DROP SCHEMA IF EXISTS shardproxy_catalog CASCADE;
		CREATE SCHEMA shardproxy_catalog;
		GRANT USAGE ON SCHEMA shardproxy_catalog TO PUBLIC;
		EXECUTE format('COMMENT ON SCHEMA shardproxy_catalog IS %L', stamp);

		CREATE FUNCTION shardproxy_catalog.current_database() RETURNS name LANGUAGE sql STABLE PARALLEL SAFE
			RETURN coalesce(nullif(current_setting('shardproxy.database', true), '')::name, pg_catalog.current_database());
		CREATE FUNCTION shardproxy_catalog."current_catalog"() RETURNS name LANGUAGE sql STABLE PARALLEL SAFE RETURN shardproxy_catalog.current_database();
		-- at is the argument that names a database
		FOR found IN SELECT p.proname, oidvectortypes(p.proargtypes) AS args, p.prorettype::regtype AS result, CASE p.provolatile WHEN 'v' THEN 'VOLATILE' ELSE 'STABLE' END AS volatility,
				(SELECT string_agg(format(CASE WHEN u.at = greatest(p.pronargs - 1, 1) AND u.type <> 'oid'::regtype
					THEN 'CASE WHEN $%1$s = shardproxy_catalog.current_database() THEN pg_catalog.current_database() ELSE $%1$s END::%2$s' ELSE '$%1$s' END, u.at, u.type::regtype), ', ' ORDER BY u.at)
				FROM unnest(p.proargtypes::oid[]) WITH ORDINALITY u(type, at)) AS passed
			FROM pg_proc p WHERE p.pronamespace = 'pg_catalog'::regnamespace AND p.proname IN ('pg_database_size', 'has_database_privilege')
		LOOP
			EXECUTE format('CREATE FUNCTION shardproxy_catalog.%1$I(%2$s) RETURNS %3$s LANGUAGE sql %4$s STRICT PARALLEL SAFE RETURN pg_catalog.%1$I(%5$s)',
				found.proname, found.args, found.result, found.volatility, found.passed);
		END LOOP;

		-- own are the columns of a catalog c that are shown in another way
		FOR found IN SELECT v.* FROM (VALUES
			('pg_namespace', '{}'::jsonb, 'WHERE c.oid NOT IN ' || ours),
			('pg_database', jsonb_build_object('datname', format(renamed, 'datname')), 'WHERE c.datname = pg_catalog.current_database() OR c.datname <> shardproxy_catalog.current_database()'),
			('pg_class', '{}', 'WHERE c.relnamespace NOT IN ' || ours),
			('pg_type', '{}', 'WHERE c.typnamespace NOT IN ' || ours),
			('pg_proc', jsonb_build_object('prosrc', written), 'WHERE c.pronamespace NOT IN ' || ours),
			('pg_publication', '{}', 'WHERE c.pubname !~ ''^shardproxy_'''),
			('pg_rewrite', '{}', 'WHERE NOT EXISTS (SELECT FROM pg_class k WHERE k.oid = c.ev_class AND k.relnamespace IN ' || ours || ')'),
			('pg_trigger', '{}', 'WHERE NOT EXISTS (SELECT FROM pg_proc p WHERE p.oid = c.tgfoid AND p.pronamespace IN ' || ours || ')'),
			('pg_constraint', jsonb_build_object(
				'condeferrable', 'c.condeferrable AND (c.condeferred OR r.oid IS NULL OR obj_description(c.oid, ''pg_constraint'') IS NOT DISTINCT FROM ''DEFERRABLE'')', 'conindid', 'coalesce(r.conindid, c.conindid)', 'confrelid', 'coalesce(r.confrelid, c.confrelid)',
				'confkey', 'CASE WHEN r.oid IS NULL OR r.conkey = c.confkey THEN coalesce(r.confkey, c.confkey) ELSE ARRAY(SELECT r.confkey[array_position(r.conkey, u.num)] FROM unnest(c.confkey) WITH ORDINALITY u(num, at) ORDER BY u.at) END'),
				'LEFT JOIN (pg_class k JOIN pg_class h ON h.relname = (k.relname || ''/here'')::name AND h.relnamespace = k.relnamespace JOIN pg_constraint r ON r.conrelid = h.oid AND r.contype = ''f'' AND r.conparentid = 0)
				ON c.contype = ''f'' AND k.oid = c.confrelid AND k.relnamespace = ''shardproxy_index''::regnamespace WHERE c.connamespace NOT IN ' || ours),
			-- the comment of a foreign key may be a mark of ours: then that of the user is on one of its triggers (router.commentOnKey)
			('pg_description', '{}', replace($v$WHERE NOT (c.classoid = 'pg_constraint'::regclass AND c.description IN MARKS AND EXISTS (SELECT FROM pg_constraint k WHERE k.oid = c.objoid AND k.contype = 'f'))
				AND NOT (c.classoid = 'pg_trigger'::regclass AND EXISTS (SELECT FROM pg_trigger t WHERE t.oid = c.objoid AND (t.tgisinternal OR t.tgname = 'shardproxy_epoch')))
				UNION ALL SELECT %s FROM (SELECT t.tgconstraint AS objoid, 'pg_constraint'::regclass::oid AS classoid, d.objsubid, d.description, d.tableoid, d.ctid, d.xmin, d.cmin, d.xmax, d.cmax
					FROM pg_trigger t JOIN pg_description d ON d.objoid = t.oid AND d.classoid = 'pg_trigger'::regclass WHERE t.tgisinternal
					AND NOT EXISTS (SELECT FROM pg_description e WHERE e.objoid = t.tgconstraint AND e.classoid = 'pg_constraint'::regclass AND e.description NOT IN MARKS)) c$v$,
				'MARKS', '(''DEFERRABLE'', ''shardproxy: its rows live with those to which they refer'')')),
			-- a foreign key depends on its table of keys k, and shows what r depends on instead
			('pg_depend', '{}', $v$WHERE NOT (c.classid = 'pg_constraint'::regclass AND c.refclassid = 'pg_class'::regclass AND c.deptype = 'n'
					AND EXISTS (SELECT FROM pg_class k WHERE k.oid = c.refobjid AND k.relnamespace = 'shardproxy_index'::regnamespace))
				AND NOT (c.classid = 'pg_rewrite'::regclass AND c.refclassid = 'pg_class'::regclass AND EXISTS (SELECT FROM pg_class k WHERE k.oid = c.refobjid AND k.relnamespace = 'shardproxy_index'::regnamespace))
				-- a materialized view over the rows of all shards depends on what its query reads (router.Computed)
				UNION ALL SELECT %s FROM pg_class v JOIN pg_rewrite w ON w.ev_class = v.oid JOIN pg_depend c ON c.classid = 'pg_rewrite'::regclass AND c.objid = w.oid AND c.refobjid <> v.oid
				JOIN pg_class t ON t.relnamespace = v.relnamespace AND t.relname = regexp_replace(v.relname, '/query$', '/rows')::name AND t.oid <> v.oid
				JOIN (SELECT DISTINCT e.objid, e.refobjid FROM pg_depend e JOIN pg_rewrite x ON x.oid = e.objid JOIN pg_class m ON m.oid = x.ev_class AND m.relkind = 'm'
					WHERE e.classid = 'pg_rewrite'::regclass AND e.refclassid = 'pg_class'::regclass) d ON d.refobjid = t.oid
				WHERE v.relnamespace = 'shardproxy_index'::regnamespace AND v.relkind = 'v'
				UNION ALL SELECT %s FROM pg_depend c JOIN pg_constraint r ON r.oid = c.objid AND r.contype = 'f' AND r.connamespace = 'shardproxy_index'::regnamespace
				JOIN pg_class h ON h.oid = r.conrelid JOIN pg_class k ON k.relname = "left"(h.relname, -5)::name AND k.relnamespace = h.relnamespace
				JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = k.oid AND d.refobjsubid = 1 AND d.classid = 'pg_constraint'::regclass AND d.deptype = 'n'
				WHERE c.classid = 'pg_constraint'::regclass AND c.refclassid = 'pg_class'::regclass AND c.deptype = 'n'$v$)
			) v(name, own, rest)
		LOOP
			SELECT string_agg(format('%s AS %I', coalesce(found.own ->> a.attname, format('c.%I', a.attname)), a.attname), ', ' ORDER BY a.attnum) INTO columns
			FROM pg_attribute a WHERE a.attrelid = found.name::regclass AND a.attnum > 0 AND NOT a.attisdropped;
			FOREACH name IN ARRAY ARRAY[found.name, found.name || '/system'] LOOP
				query := format('SELECT %s FROM %I c %s', columns, found.name, replace(found.rest, '%s', replace(columns, 'c.objid AS', 'd.objid AS')));
				EXECUTE format('CREATE VIEW shardproxy_catalog.%I AS %s', name, query);
				EXECUTE format('CREATE FUNCTION shardproxy_catalog.%I() RETURNS SETOF shardproxy_catalog.%1$I LANGUAGE sql STABLE BEGIN ATOMIC %s; END', name, query);
				columns := columns || ', c.tableoid, c.ctid, c.xmin, c.cmin, c.xmax, c.cmax';
			END LOOP;
		END LOOP;

		CREATE FUNCTION shardproxy_catalog.obj_description(object oid) RETURNS text LANGUAGE sql STABLE STRICT PARALLEL SAFE BEGIN ATOMIC
			SELECT d.description FROM shardproxy_catalog.pg_description() d WHERE d.objoid = object AND d.objsubid = 0;
		END;
		CREATE FUNCTION shardproxy_catalog.obj_description(object oid, catalog name) RETURNS text LANGUAGE sql STABLE STRICT PARALLEL SAFE BEGIN ATOMIC
			SELECT CASE catalog WHEN 'pg_constraint' THEN (SELECT d.description FROM shardproxy_catalog.pg_description() d WHERE d.objoid = object AND d.classoid = 'pg_constraint'::regclass)
				ELSE pg_catalog.obj_description(object, catalog) END;
		END;

		-- what the definition of a foreign key to a table of keys says of the columns there, and what it is to say
		CREATE FUNCTION shardproxy_catalog."pg_constraint/referred"("constraint" oid) RETURNS TABLE (said text, shown text, condeferrable boolean) LANGUAGE sql STABLE BEGIN ATOMIC
			SELECT format(') REFERENCES %s(%s)', c.confrelid::regclass, (SELECT string_agg(quote_ident(a.attname), ', ' ORDER BY u.at)
				FROM unnest(c.confkey) WITH ORDINALITY u(num, at) JOIN pg_attribute a ON a.attrelid = c.confrelid AND a.attnum = u.num)),
				format(') REFERENCES %s(%s)', v.confrelid::regclass, (SELECT string_agg(quote_ident(a.attname), ', ' ORDER BY u.at)
				FROM unnest(v.confkey) WITH ORDINALITY u(num, at) JOIN pg_attribute a ON a.attrelid = v.confrelid AND a.attnum = u.num)), v.condeferrable
			FROM pg_constraint c JOIN shardproxy_catalog.pg_constraint() v ON v.oid = c.oid WHERE c.oid = "constraint" AND c.confrelid <> v.confrelid;
		END;
		CREATE FUNCTION shardproxy_catalog.pg_get_constraintdef("constraint" oid, pretty boolean DEFAULT false) RETURNS text LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE AS $f$
		DECLARE
			def text := pg_catalog.pg_get_constraintdef("constraint", pretty);
			r record;
		BEGIN
			IF pg_catalog.starts_with(def, 'FOREIGN KEY ') THEN
				SELECT * INTO r FROM shardproxy_catalog."pg_constraint/referred"("constraint");
				IF FOUND THEN
					def := pg_catalog.replace(def, r.said, r.shown);
					IF NOT r.condeferrable THEN
						def := pg_catalog.regexp_replace(def, ' DEFERRABLE( NOT VALID| NOT ENFORCED)?$', '\1');
					END IF;
				END IF;
			END IF;
			RETURN def;
		END $f$;

		EXECUTE format($v$CREATE FUNCTION shardproxy_catalog.pg_get_functiondef(func oid) RETURNS text LANGUAGE sql STABLE STRICT PARALLEL SAFE BEGIN ATOMIC
			SELECT replace(pg_get_functiondef(c.oid), c.prosrc, %s) FROM pg_proc c WHERE c.oid = func;
		END$v$, written);

		-- without the condition that a trigger of a reference table gets (topology.CopyingSetting)
		CREATE FUNCTION shardproxy_catalog.pg_get_triggerdef(trigger oid, pretty boolean DEFAULT false) RETURNS text LANGUAGE sql STABLE STRICT PARALLEL SAFE BEGIN ATOMIC
			SELECT regexp_replace(regexp_replace(pg_get_triggerdef(t.oid, pretty), ' WHEN [(]+' || guard || '[)]+ EXECUTE ', ' EXECUTE '),
				' WHEN [(]' || CASE WHEN NOT pretty THEN '[(][(]' || guard || '[)] AND (.*)[)]'
					WHEN starts_with(split_part(t.tgqual::text, '{', 8), 'BOOLEXPR :boolop or') THEN guard || ' AND [(](.*)[)]' -- the node after those of the guard
					ELSE guard || ' AND (.*)' END || '[)] EXECUTE ', ' WHEN (\1) EXECUTE ')
			FROM pg_trigger t, CAST($g$"?current_setting"?[(]'shardproxy[.]copying'::"?text"?, true[)] IS DISTINCT FROM 'on'::"?text"?$g$ AS text) guard WHERE t.oid = trigger;
		END;

		-- the query that a materialized view was made with, where it reads a table of ours that has the rows of all shards (router.Computed)
		CREATE FUNCTION shardproxy_catalog."pg_class/query"(view oid) RETURNS oid LANGUAGE sql STABLE STRICT PARALLEL SAFE BEGIN ATOMIC
			SELECT coalesce((SELECT q.oid FROM pg_class m JOIN pg_rewrite r ON r.ev_class = m.oid JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
				AND d.refclassid = 'pg_class'::regclass JOIN pg_class t ON t.oid = d.refobjid AND t.relnamespace = 'shardproxy_index'::regnamespace
				JOIN pg_class q ON q.relnamespace = t.relnamespace AND q.relname = regexp_replace(t.relname, '/rows$', '/query')::name AND q.relkind = 'v'
				WHERE m.oid = view AND m.relkind = 'm' LIMIT 1), view);
		END;
		FOR found IN SELECT * FROM (VALUES ('oid', '$1', ''), ('oid, boolean', '$1', ', $2'), ('oid, integer', '$1', ', $2'), ('text', '$1::regclass', ''), ('text, boolean', '$1::regclass', ', $2')) v(args, view, rest) LOOP
			EXECUTE format('CREATE FUNCTION shardproxy_catalog.pg_get_viewdef(%s) RETURNS text LANGUAGE sql STABLE STRICT PARALLEL SAFE BEGIN ATOMIC
				SELECT pg_catalog.pg_get_viewdef(shardproxy_catalog."pg_class/query"(%s)%s); END', found.args, found.view, found.rest);
		END LOOP;

		-- a policy with values from other shards ends in its condition as it was written (router.PolicyValue)
		CREATE FUNCTION shardproxy_catalog.pg_get_expr(tree pg_node_tree, relation oid, pretty boolean DEFAULT false) RETURNS text LANGUAGE sql STABLE STRICT PARALLEL SAFE
			RETURN regexp_replace(pg_catalog.pg_get_expr(tree, relation, pretty), $r$^.*'shardproxy:written'::text IS NULL(?:\), (.*)\)|, (.*))\)$$r$, '\1\2');

		-- These views are made from their own definitions, in which the names then mean our views.
		FOR found IN SELECT c.relname AS name, c.oid FROM pg_class c WHERE c.oid IN ('pg_matviews'::regclass, 'pg_policies'::regclass) OR c.relnamespace = 'information_schema'::regnamespace AND c.relname IN
			('constraint_column_usage', 'constraint_table_usage', 'key_column_usage', 'referential_constraints', 'routines', 'table_constraints', 'triggered_update_columns', 'triggers')
		LOOP
			query := replace(pg_get_viewdef(found.oid), 'pg_authid', 'pg_roles'); -- the caller's rights count
			query := regexp_replace(query, '''(pg_\w+)''::regclass', '''pg_catalog.\1''::regclass', 'g');
			PERFORM set_config('search_path', 'shardproxy_catalog, pg_catalog', true);
			EXECUTE format('CREATE VIEW %I AS %s', found.name, query);
			PERFORM set_config('search_path', 'pg_catalog, pg_temp', true);
		END LOOP;

		-- Of the others, those that list what is in schemas leave ours out, and those that name the database rename it.
		FOR found IN SELECT c.oid::regclass AS source, c.relname AS name,
				(array_agg(a.attname ORDER BY u.at) FILTER (WHERE u.at IS NOT NULL AND c.relname !~ '^pg_(stat|publication)'))[1] AS schema, bool_or(n.renames) AS renames,
				string_agg(format(CASE WHEN n.renames THEN renamed || '::%2$s AS %1$I' ELSE 'c.%1$I' END, a.attname, a.atttypid::regtype), ', ' ORDER BY a.attnum) AS columns
			FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
			LEFT JOIN unnest('{schemaname,schema_name,table_schema,view_schema,sequence_schema,specific_schema,udt_schema,object_schema}'::name[]) WITH ORDINALITY u(name, at) ON u.name = a.attname
			CROSS JOIN LATERAL (SELECT a.attname ~ '^(datname|database|catalog_name)$|_catalog$' AND a.atttypid <> 'oid'::regtype AND has_table_privilege('public', c.oid, 'SELECT')) n(renames)
			WHERE c.relkind = 'v' AND c.relnamespace IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
			AND to_regclass('shardproxy_catalog.' || quote_ident(c.relname)) IS NULL GROUP BY c.oid
		LOOP
			CONTINUE WHEN found.schema IS NULL AND NOT found.renames;
			EXECUTE format('CREATE VIEW shardproxy_catalog.%I AS SELECT %s FROM %s c', found.name, found.columns, found.source)
				|| coalesce(' WHERE c.' || quote_ident(found.schema) || ' NOT IN ' || replace(ours, '::regnamespace', ''), '');
		END LOOP;

		FOR found IN SELECT c.relname AS name, pg_get_viewdef(c.oid) AS query,
				string_agg(format('%I %s', a.attname, format_type(a.atttypid, a.atttypmod)) || coalesce(' COLLATE ' || nullif(a.attcollation, 0)::regcollation, ''), ', ' ORDER BY a.attnum) AS columns
			FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid WHERE c.relnamespace = 'shardproxy_catalog'::regnamespace GROUP BY c.oid
		LOOP
			EXECUTE format('CREATE FUNCTION shardproxy_catalog.%I() RETURNS SETOF record LANGUAGE sql STABLE AS %L', found.name || '/rows', found.query);
			query := format('SELECT * FROM shardproxy_catalog.%I() c(%s)', found.name || '/rows', found.columns);
			EXECUTE format('CREATE OR REPLACE VIEW shardproxy_catalog.%I AS %s', found.name, query);
			CONTINUE WHEN to_regprocedure(format('shardproxy_catalog.%I()', found.name)) IS NULL;
			EXECUTE format('CREATE OR REPLACE FUNCTION shardproxy_catalog.%I() RETURNS SETOF shardproxy_catalog.%1$I LANGUAGE sql STABLE BEGIN ATOMIC %s; END', found.name, query);
		END LOOP;
		GRANT SELECT ON ALL TABLES IN SCHEMA shardproxy_catalog TO PUBLIC;
		GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA shardproxy_catalog TO PUBLIC;
	END IF;
	PERFORM set_config('search_path', path, true), set_config('client_min_messages', level, true);
END $introspect$;
