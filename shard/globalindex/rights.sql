-- Who owns the objects of schema shardproxy_index, and who may use them (docs/decisions/0051-the-proxy-proves-its-calls.md). It can run again at any time.

-- define makes a function. Its body has names and expressions of users, so it is written as a literal, and is read alike under every setting of its caller.
CREATE OR REPLACE FUNCTION shardproxy_index.define(head text, body text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET check_function_bodies = off AS $$
BEGIN
	EXECUTE format('CREATE OR REPLACE FUNCTION %s LANGUAGE plpgsql%s AS %L', head, CASE WHEN strpos(body, chr(92)) > 0 THEN ' SET standard_conforming_strings = on' END, body);
END $$;

-- objects_of lists the tables, views and functions that have some names. public is the right that every role has: such an object demands a proof, or only sets the
-- mode of a constraint for the transaction of its caller.
CREATE OR REPLACE FUNCTION shardproxy_index.objects_of(names text[]) RETURNS TABLE (kind text, object text, owner oid, rights aclitem[], public text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
	RETURN QUERY SELECT 'TABLE', c.oid::regclass::text, c.relowner,
		coalesce(c.relacl, acldefault('r', c.relowner)) || ARRAY(SELECT unnest(a.attacl) FROM pg_attribute a WHERE a.attrelid = c.oid), CASE WHEN c.relname ~ '/change$' AND c.relkind = 'v' THEN 'INSERT' END
	FROM pg_class c WHERE c.relname = ANY (names::name[]) AND c.relnamespace = 'shardproxy_index'::regnamespace AND c.relkind <> 'i';
	RETURN QUERY SELECT 'FUNCTION', p.oid::regprocedure::text, p.proowner, coalesce(p.proacl, acldefault('f', p.proowner)), CASE WHEN a.types ~ 'bytea|boolean|integer[[]' THEN 'EXECUTE' END
	FROM pg_proc p, oidvectortypes(p.proargtypes) AS a(types) WHERE p.proname = ANY (names::name[]) AND p.pronamespace = 'shardproxy_index'::regnamespace
	AND a.types IN ('', 'text[]', 'text[], text[]', 'refcursor', 'boolean', 'text, bytea', 'text[], bytea', 'text[], text[], bytea', 'text[], text[], bytea, boolean',
			'text, text', 'text, text, bytea', 'text', 'text, boolean', 'text, integer, bigint', 'text[], integer[]', 'bigint[], integer[]', 'uuid[], integer[]');
END $$;

-- set_rights gives these objects their rights. Once the secret is required, it takes away all others, also those of ALTER DEFAULT PRIVILEGES. The service user reads
-- all tables, and adds entries and counterparts.
CREATE OR REPLACE FUNCTION shardproxy_index.set_rights(names text[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	service oid := (SELECT nspowner FROM pg_namespace WHERE nspname = 'shardproxy_index');
	required boolean := (SELECT k.required FROM shardproxy.role_key k);
	command text;
BEGIN
	FOR command IN WITH objects AS MATERIALIZED (
			SELECT o.*, w.holder, w.privileges, (SELECT string_agg(DISTINCT CASE g.grantee WHEN 0 THEN 'PUBLIC' ELSE g.grantee::regrole::text END, ', ') FROM aclexplode(o.rights) g
				WHERE required AND g.grantee <> o.owner AND (g.grantee = w.holder AND g.privilege_type = ANY (w.privileges)) IS NOT TRUE) AS others
			FROM shardproxy_index.objects_of(names) o, LATERAL (SELECT CASE WHEN o.public IS NULL THEN service ELSE 0 END, string_to_array(coalesce(o.public, CASE o.kind WHEN 'TABLE' THEN 'SELECT,INSERT' END), ',')) w(holder, privileges))
		SELECT c.sql FROM (
			SELECT 1, format('REVOKE ALL ON %s %s FROM %s CASCADE', kind, string_agg(object, ', '), others) FROM objects WHERE others IS NOT NULL GROUP BY kind, others
			UNION ALL SELECT 2, format('GRANT %s ON %s %s TO %s', privilege, kind, object, CASE holder WHEN 0 THEN 'PUBLIC' ELSE holder::regrole::text END) FROM objects, unnest(privileges) privilege
			WHERE CASE WHEN holder <> owner THEN others IS NOT NULL OR NOT rights @> makeaclitem(holder, owner, privilege, false) END
		) c(step, sql) ORDER BY c.step
	LOOP
		EXECUTE command;
	END LOOP;
END $$;

-- grant_create lets a role create objects in the schema, if it has tables or may make some: the role that makes a table makes its entries and keys.
CREATE OR REPLACE FUNCTION shardproxy_index.grant_create(role regrole) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF NOT has_schema_privilege(role::oid, 'shardproxy_index', 'CREATE') AND pg_has_role(session_user, role::oid, 'MEMBER')
	AND (EXISTS (SELECT FROM pg_namespace n WHERE n.nspname !~ '^pg_' AND has_schema_privilege(role::oid, n.oid, 'CREATE'))
		OR EXISTS (SELECT FROM pg_class c WHERE c.relowner = role AND c.relpersistence <> 't')) THEN
		PERFORM pg_advisory_xact_lock(8314042154131417450); -- PostgreSQL refuses the second of two transactions that change the rights of one schema
		EXECUTE format('GRANT CREATE ON SCHEMA shardproxy_index TO %s', role);
	END IF;
END $$;

-- revoke_create takes that right from the roles that have no table in the schema any more: it would stand in the way of DROP ROLE.
CREATE OR REPLACE FUNCTION shardproxy_index.revoke_create() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	roles text := (SELECT string_agg(g.grantee::regrole::text, ', ') FROM pg_namespace n, aclexplode(n.nspacl) g
		WHERE n.nspname = 'shardproxy_index' AND g.privilege_type = 'CREATE' AND g.grantee NOT IN (0, n.nspowner)
		AND NOT EXISTS (SELECT FROM pg_class c WHERE c.relnamespace = n.oid AND c.relowner = g.grantee));
BEGIN
	IF roles IS NOT NULL THEN
		PERFORM pg_advisory_xact_lock(8314042154131417450);
		EXECUTE format('REVOKE CREATE ON SCHEMA shardproxy_index FROM %s', roles);
	END IF;
END $$;

-- hand_over gives the objects of some names the owner of a table, and their rights. So the role that may drop the table may drop them, and they run the table's
-- expressions with no other rights than its own.
CREATE OR REPLACE FUNCTION shardproxy_index.hand_over(names text[], source regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	heir regrole := (SELECT c.relowner FROM pg_class c WHERE c.oid = source);
	o record;
BEGIN
	FOR o IN SELECT * FROM shardproxy_index.objects_of(names) x WHERE x.owner <> heir LOOP
		PERFORM shardproxy_index.grant_create(heir);
		EXECUTE format('ALTER %s %s OWNER TO %s', o.kind, o.object, heir);
	END LOOP;
	IF FOUND THEN
		PERFORM shardproxy_index.revoke_create();
	END IF;
	PERFORM shardproxy_index.set_rights(names);
END $$;

-- drop_functions drops the functions of some names, with their triggers.
CREATE OR REPLACE FUNCTION shardproxy_index.drop_functions(names text[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
	list text := (SELECT string_agg(o.object, ', ') FROM shardproxy_index.objects_of(names) o WHERE o.kind = 'FUNCTION');
BEGIN
	IF list IS NOT NULL THEN
		EXECUTE format('DROP FUNCTION %s CASCADE', list);
	END IF;
END $$;

-- hides_key reports whether PostgreSQL would leave the key out of an error, because the caller may not read it. ours names a table of entries or of keys.
CREATE OR REPLACE FUNCTION shardproxy_index.hides_key(ours text) RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	watcher oid := to_regprocedure(format('shardproxy_index.%I()', ours));
	source oid;
	columns int2[]; -- NULL stands for an expression
BEGIN
	IF watcher IS NULL THEN
		SELECT f.confrelid, f.confkey INTO source, columns FROM pg_constraint f
		WHERE f.conrelid = to_regclass(format('shardproxy_index.%I', ours || '/here')) AND f.contype = 'f' AND f.conparentid = 0;
	ELSE
		SELECT (SELECT t.tgrelid FROM pg_trigger t WHERE t.oid = d.objid) INTO source FROM pg_depend d
		WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = watcher AND d.classid = 'pg_trigger'::regclass LIMIT 1;
	END IF;
	IF source IS NULL THEN -- the owner of a table compares its rows
		RETURN false;
	ELSIF row_security_active(source) THEN
		RETURN true;
	ELSIF has_table_privilege(source, 'SELECT') THEN
		RETURN false;
	ELSIF columns IS NULL THEN
		columns := ARRAY(SELECT a.attnum FROM pg_attribute e LEFT JOIN pg_attribute a ON a.attrelid = source AND a.attname = e.attname
			WHERE e.attrelid = to_regclass(format('shardproxy_index.%I', ours)) AND e.attnum > 2);
	END IF;
	RETURN EXISTS (SELECT FROM unnest(columns) c WHERE has_column_privilege(source, c, 'SELECT') IS NOT TRUE);
END $$;

-- Every role may call the functions that belong to no table, whatever the default privileges of the service user are.
DO $$ DECLARE command text; BEGIN
	FOR command IN SELECT pg_catalog.format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', p.oid::pg_catalog.regprocedure) FROM pg_catalog.pg_proc p
		WHERE p.pronamespace = 'shardproxy_index'::pg_catalog.regnamespace AND pg_catalog.pg_get_userbyid(p.proowner) = current_user
		AND NOT pg_catalog.has_function_privilege('public', p.oid, 'EXECUTE')
		AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c WHERE c.relnamespace = p.pronamespace AND c.relname = p.proname) AND p.proname !~ '^!'
	LOOP
		EXECUTE command;
	END LOOP;
END $$
