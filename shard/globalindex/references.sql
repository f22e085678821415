-- What each shard has for foreign keys that lead to rows of other shards. It can run again at any time.
--
-- Such a foreign key leads to a table of keys: shardproxy_index.projects has the keys of those projects to which rows refer, before feature level 2 on all
-- shards alike (else see counterparts.sql). "projects/here" has those of them whose project is on this shard. The view "projects/change" is for change_keys.

-- field_sql names a field of a variable. quote_ident would not quote the words that only PL/pgSQL reserves, such as by and loop.
CREATE OR REPLACE FUNCTION shardproxy_index.field_sql(variable text, field text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN format('%s."%s"', variable, replace(field, '"', '""'));
END $$;

-- keys_of gives the name of the table of keys for a foreign key, and makes it if there is none. key is the shard key of the parent, owned the condition
-- that the shard owns its row p, and owned_key the same for a row p that has its shard key in shardproxy_key. With local, a new table of keys has counterparts.
CREATE OR REPLACE FUNCTION shardproxy_index.keys_of(child regclass, name name, key text, owned text, owned_key text, local boolean) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan AS $keys_of$
DECLARE
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = child AND x.conname = name AND x.contype = 'f');
	parent regclass := c.confrelid;
	names name[];
	columns text;
	typed text;
	keytype text;
	keys text;
	here text;
	index text;
BEGIN
	SELECT array_agg(a.attname ORDER BY u.at), string_agg(format('%I', a.attname), ', ' ORDER BY u.at),
	       string_agg(format('%I %s%s', a.attname, CASE WHEN a.atttypid IN ('int2'::regtype, 'int4'::regtype) THEN 'bigint' ELSE format_type(a.atttypid, -1) END, ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), ', ' ORDER BY u.at)
	INTO names, columns, typed
	FROM unnest(c.confkey) WITH ORDINALITY u(num, at) JOIN pg_attribute a ON a.attrelid = parent AND a.attnum = u.num;
	-- An integer may get a longer type later, and a number that is too large for the parent's is only missing.

	SELECT left(h.relname, -5) INTO keys FROM pg_constraint f JOIN pg_class h ON h.oid = f.conrelid
	WHERE f.contype = 'f' AND f.conparentid = 0 AND f.confrelid = parent AND h.relnamespace = 'shardproxy_index'::regnamespace AND f.confkey @> c.confkey AND f.confkey <@ c.confkey
	AND NOT EXISTS (SELECT FROM unnest(names) n WHERE n NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = h.oid)); -- a column of the parent may have another name since
	IF FOUND THEN
		IF NOT has_table_privilege(format('shardproxy_index.%I', keys), 'REFERENCES') THEN
			PERFORM shardproxy_index.lend_keys(child, keys, true);
		END IF;
		RETURN keys;
	END IF;
	PERFORM shardproxy_index.grant_create(r.relowner::regrole) FROM pg_class r WHERE r.oid IN (child, parent);
	SELECT CASE n.nspname WHEN 'public' THEN p.relname::text ELSE concat(n.nspname, '/', p.relname) END INTO keys
	FROM pg_class p JOIN pg_namespace n ON n.oid = p.relnamespace WHERE p.oid = parent;
	WHILE octet_length(keys) > 50 LOOP
		keys := left(keys, -1);
	END LOOP;
	WHILE to_regclass(format('shardproxy_index.%I', keys)) IS NOT NULL LOOP
		keys := concat(keys, '~');
	END LOOP;
	here := concat(keys, '/here');
	SELECT CASE WHEN atttypid IN ('int2'::regtype, 'int4'::regtype) THEN 'bigint' ELSE format_type(atttypid, atttypmod) END INTO keytype FROM pg_attribute WHERE attrelid = parent AND attname = key;
	EXECUTE format('CREATE TABLE shardproxy_index.%I (%s, PRIMARY KEY (%s))', keys, typed, columns);
	EXECUTE format('CREATE %6$s TABLE shardproxy_index.%1$I (%2$s, shardproxy_key %3$s, PRIMARY KEY (%4$s), FOREIGN KEY (%4$s) REFERENCES %5$s (%4$s) ON DELETE CASCADE ON UPDATE CASCADE)',
		here, typed, keytype, columns, parent, (SELECT CASE relpersistence WHEN 'u' THEN 'UNLOGGED' END FROM pg_class WHERE oid = parent));
	EXECUTE format('ALTER TABLE shardproxy_index.%I REPLICA IDENTITY FULL', here);
	IF local THEN
		FOREACH index IN ARRAY ARRAY(SELECT shardproxy_index.widen_keys(keys, '')) LOOP
			EXECUTE index;
		END LOOP;
		PERFORM shardproxy_index.count_children(keys, 'counterparts');
		EXECUTE format('COMMENT ON TABLE shardproxy_index.%I IS ''the keys to which rows of this shard refer''', keys);
	END IF;
	PERFORM shardproxy_index.drop_functions(ARRAY[keys, here]); -- of a table that was dropped
	PERFORM shardproxy_index.find_keys(keys, key, owned, owned_key);
	PERFORM shardproxy_index.revoke_create();
	RETURN keys;
END $keys_of$;

CREATE OR REPLACE FUNCTION shardproxy_index.keys_of(child regclass, name name, key text, owned text, owned_key text) RETURNS text LANGUAGE sql
AS 'SELECT shardproxy_index.keys_of(child, name, key, owned, owned_key, false)';

-- find_keys makes the functions, the triggers and the view of a table of keys; again if a table or a shard key has another name. For the arguments see keys_of.
CREATE OR REPLACE FUNCTION shardproxy_index.find_keys(keys text, key text, owned text, owned_key text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan AS $find_keys$
DECLARE
	definer CONSTANT text := ' SECURITY DEFINER SET search_path = pg_catalog, pg_temp';
	name text := format('shardproxy_index.%I', keys);
	here text := format('shardproxy_index.%I', keys || '/here');
	change text := format('shardproxy_index.%I', keys || '/change');
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = here::regclass AND x.contype = 'f' AND x.conparentid = 0);
	same text;    -- the condition that k is the key of row p
	columns text;
	renewed text; -- the columns of a key c.now
	was text;     -- of OLD
	now text;     -- of NEW
BEGIN
	SELECT string_agg(format('%s OPERATOR(%s.%s) p.%I', shardproxy_index.field_sql('k', a.attname), o.oprnamespace::regnamespace, o.oprname, a.attname),
	                  ' AND ' ORDER BY a.attnum),
	       string_agg(format('%I', a.attname), ', ' ORDER BY a.attnum), string_agg(format('(c.now::%s).%I', name, a.attname), ', ' ORDER BY a.attnum),
	       string_agg(format('OLD.%I', a.attname), ', ' ORDER BY a.attnum), string_agg(format('NEW.%I', a.attname), ', ' ORDER BY a.attnum)
	INTO same, columns, renewed, was, now
	FROM unnest(c.conkey, c.conppeqop) u(num, equals) JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = u.num JOIN pg_operator o ON o.oid = u.equals;
	PERFORM shardproxy_index.grant_create((SELECT r.relowner::regrole FROM pg_class r WHERE r.oid = c.confrelid));

	-- This one adds keys ($2), removes them ($1), or gives them other values. A key that is gone may just have been added by a transaction that has not committed here
	-- yet: to add it again waits for that, and under REPEATABLE READ it fails, as it must.
	PERFORM shardproxy_index.define(name || '(gone text[], came text[]) RETURNS void' || definer, format($b$
#variable_conflict use_column
BEGIN
	INSERT INTO %1$s SELECT k.* FROM unnest(CASE $1 WHEN '{}' THEN $2 ELSE $1 END::%1$s[]) k
	WHERE NOT EXISTS (SELECT FROM %1$s p WHERE %2$s) ORDER BY %3$s ON CONFLICT DO NOTHING;
	IF $1 = '{}' THEN
		RETURN;
	END IF;
	PERFORM set_config('shardproxy.move', 'keys', true); -- the fence lets pass what ON DELETE and ON UPDATE do to copies of rows of other shards, unless spare_copy keeps them from it
	IF $2 = '{}' THEN
		PERFORM set_config('search_path', current_setting('shardproxy.path', true), true); -- for the triggers of users that fire for these
		DELETE FROM %1$s p USING pg_catalog.unnest($1::%1$s[]) k WHERE %2$s;
	ELSE
		PERFORM set_config('search_path', current_setting('shardproxy.path', true), true);
		UPDATE %1$s p SET (%3$s) = ROW(%4$s) FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($2)) c(was, now), CAST(c.was AS %1$s) k WHERE %2$s;
	END IF;
	PERFORM pg_catalog.set_config('shardproxy.move', '', true);
END $b$, name, same, columns, renewed));

	-- The same for a proxy with its proof. With $4, keys that are gone are only added again: change_keys then removes them through the view.
	PERFORM shardproxy_index.define(name || '(text[], text[], bytea, boolean) RETURNS void' || definer, format($b$
#variable_conflict use_column
DECLARE
	shardproxy_done text := shardproxy.demand_proof($3, %2$L, array_to_string($1, '', '?'), array_to_string($2, '', '?'));
	k %1$s;
BEGIN
	IF $1 = '{}' AND cardinality($2) = 1 THEN -- PostgreSQL plans the statement for a list anew each time
		k := $2[array_lower($2, 1)]::%1$s;
		INSERT INTO %1$s SELECT k.* WHERE NOT EXISTS (SELECT FROM %1$s p WHERE %3$s) ON CONFLICT DO NOTHING;
		RETURN;
	END IF;
	IF $1 <> '{}' THEN
		PERFORM set_config('shardproxy.locked', '', true); -- see note_locked
	END IF;
	IF $1 <> '{}' AND $2 <> '{}' THEN
		PERFORM shardproxy_index.free_keys(%1$L, ARRAY(SELECT unnest($2) EXCEPT SELECT unnest($1)));
	END IF;
	IF $4 THEN
		PERFORM %1$s('{}'::text[], $1);
	ELSE
		PERFORM %1$s($1, $2);
	END IF;
END $b$, name, 'change ' || keys, same));

	-- The actions of a rule have the rights of its owner, but current_user stays the client.
	IF to_regclass(change) IS NULL THEN
		EXECUTE format('CREATE VIEW %s AS SELECT NULL::text[] AS gone, NULL::text[] AS came, NULL::bytea AS proof WHERE false', change);
		EXECUTE format('CREATE RULE change AS ON INSERT TO %1$s DO INSTEAD (DELETE FROM %2$s p USING %3$s WHERE c.now IS NULL AND %4$s;
			UPDATE %2$s p SET (%5$s) = ROW(%6$s) FROM %3$s WHERE c.now IS NOT NULL AND %4$s)', change, name,
			format('shardproxy_index.proven_keys(%L::text, NEW.gone, NEW.came, NEW.proof) c, CAST(c.was AS %s) k', keys, name), same, columns, renewed);
	END IF;

	-- This one finds which of some keys a row of this shard has, and notes it. The row cannot be deleted until the transaction ends.
	PERFORM shardproxy_index.define(here || '(text[]) RETURNS SETOF text SET row_security = off' || definer, format($b$
BEGIN
	EXECUTE (SELECT format('INSERT INTO %%s SELECT %%s, p.%%I FROM unnest($1::%%s[]) k JOIN %%s p ON %%s WHERE %%s FOR KEY SHARE OF p ON CONFLICT DO NOTHING',
		%1$L, string_agg(format('k.%%I', a.attname), ', ' ORDER BY a.attnum), %2$L, %3$L, f.confrelid::regclass,
		string_agg(format('k.%%I OPERATOR(%%s.%%s) p.%%I', a.attname, o.oprnamespace::regnamespace, o.oprname, b.attname), ' AND '), %4$L) -- the parent may have another name by now
		FROM pg_constraint f, unnest(f.conkey, f.confkey, f.conppeqop) u(num, to_num, equals) JOIN pg_attribute a ON a.attnum = u.num JOIN pg_attribute b ON b.attnum = u.to_num JOIN pg_operator o ON o.oid = u.equals
		WHERE f.conrelid = %1$L::regclass AND f.contype = 'f' AND f.conparentid = 0 AND a.attrelid = f.conrelid AND b.attrelid = f.confrelid GROUP BY f.confrelid) USING $1;
	RETURN QUERY SELECT ROW(k.*)::text FROM unnest($1::%3$s[]) k JOIN %1$s p ON %5$s WHERE %6$s FOR KEY SHARE OF p;
END $b$, here, key, name, owned, same, owned_key));

	PERFORM shardproxy_index.define(here || '(text[], bytea) RETURNS SETOF text' || definer, format($b$
BEGIN
	PERFORM shardproxy.demand_proof($2, %2$L, array_to_string($1, '', '?'), '');
	RETURN QUERY SELECT * FROM %1$s($1);
END $b$, here, 'find ' || keys));

	EXECUTE format('CREATE OR REPLACE TRIGGER %1$I AFTER UPDATE OF %2$I ON %3$s FOR EACH ROW WHEN (OLD.%2$I IS DISTINCT FROM NEW.%2$I) EXECUTE FUNCTION shardproxy_index.follow_key(%4$L, %2$L)',
		concat('shardproxy_', left(md5(keys), 8)), key, c.confrelid::regclass, keys || '/here');
	EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_delete AFTER DELETE ON %s REFERENCING OLD TABLE AS gone FOR EACH STATEMENT EXECUTE FUNCTION shardproxy_index.tell_lost_keys()', here);
	EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_update AFTER UPDATE ON %s FOR EACH ROW WHEN (record_image_ne(ROW(%s), ROW(%s))) EXECUTE FUNCTION shardproxy_index.tell_lost_keys()', here, was, now);
	EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_truncate AFTER TRUNCATE ON %s FOR EACH STATEMENT EXECUTE FUNCTION shardproxy_index.truncate_keys()', here);
	IF obj_description(here::regclass, 'pg_class') IS NOT NULL THEN
		PERFORM shardproxy_index.counterpart_functions(keys, key, owned);
	END IF;
	PERFORM shardproxy_index.own_keys(keys, c.confrelid::regclass);
END $find_keys$;

-- own_keys gives a table of keys the owner of its parent.
CREATE OR REPLACE FUNCTION shardproxy_index.own_keys(keys text, parent regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	PERFORM shardproxy_index.hand_over(ARRAY[keys, keys || '/here', keys || '/change'], parent);
END $$;

-- lend_keys lets the owner of a table refer to a table of keys, if a foreign key of the table leads to their parent already. bind_key takes the right back.
CREATE OR REPLACE FUNCTION shardproxy_index.lend_keys(child regclass, keys text, lend boolean) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	borrower regrole := (SELECT r.relowner FROM pg_class r WHERE r.oid = child AND pg_has_role(session_user, r.relowner, 'MEMBER'));
	k pg_class := (SELECT r FROM pg_class r WHERE r.oid = to_regclass(format('shardproxy_index.%I', keys)));
BEGIN
	IF lend AND borrower IS NOT NULL AND EXISTS (SELECT FROM pg_constraint f JOIN pg_constraint h ON h.confrelid = f.confrelid AND h.confkey @> f.confkey AND h.confkey <@ f.confkey
		WHERE f.conrelid = child AND h.conrelid = to_regclass(format('shardproxy_index.%I', keys || '/here'))) THEN
		EXECUTE format('GRANT REFERENCES ON %s TO %s', k.oid::regclass, borrower);
	ELSIF NOT lend AND borrower <> k.relowner AND k.relacl @> makeaclitem(borrower, k.relowner, 'REFERENCES', false) THEN
		EXECUTE format('REVOKE REFERENCES ON %s FROM %s', k.oid::regclass, borrower);
	END IF;
END $$;

-- proven_keys pairs keys that are gone with their new values, if any, for the rule of a table of keys. The rule reads its arguments only here, and so only once.
CREATE OR REPLACE FUNCTION shardproxy_index.proven_keys(keys text, gone text[], came text[], proof bytea) RETURNS TABLE (was text, now text)
LANGUAGE plpgsql STABLE ROWS 10 SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM shardproxy.demand_proof(proof, 'change ' || keys, array_to_string(gone, '', '?'), array_to_string(came, '', '?'));
	RETURN QUERY SELECT * FROM unnest(gone, came);
END $$;

-- change_keys removes keys, or gives them other values. PostgreSQL fires the AFTER triggers under a cascade, and words the errors of its foreign keys, for the role that
-- runs the statement. Where that makes a difference, the keys are changed through the view, as the client. Else the owner changes them, and an error names the key.
CREATE OR REPLACE FUNCTION shardproxy_index.change_keys(keys text, gone text[], came text[], proof bytea) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	name text := format('shardproxy_index.%I', keys);
	change text := format('INSERT INTO shardproxy_index.%I VALUES ($1, $2, $3)', keys || '/change');
	as_client boolean := gone <> '{}' AND (SELECT pg_get_userbyid(k.relowner) <> current_user FROM pg_class k WHERE k.oid = name::regclass);
BEGIN
	IF as_client AND NOT shardproxy_index.hides_key(keys) THEN
		WITH RECURSIVE reached(id) AS (SELECT name::regclass::oid UNION SELECT n.id FROM reached r, LATERAL (
			SELECT f.conrelid FROM pg_trigger t JOIN pg_constraint f ON f.oid = t.tgconstraint
			WHERE t.tgrelid = r.id AND f.confrelid = r.id AND (f.confdeltype NOT IN ('a', 'r') OR f.confupdtype NOT IN ('a', 'r'))
			UNION ALL SELECT p.inhrelid FROM pg_inherits p WHERE p.inhparent = r.id) n(id))
		SELECT count(*) > 0 INTO as_client FROM reached r WHERE (SELECT c.relnamespace FROM pg_class c WHERE c.oid = r.id) <> 'shardproxy_index'::regnamespace
		AND (row_security_active(r.id) OR NOT has_table_privilege(r.id, 'SELECT') OR EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = r.id AND NOT t.tgisinternal AND t.tgtype & 2 = 0
			AND (SELECT p.pronamespace FROM pg_proc p WHERE p.oid = t.tgfoid) NOT IN ('shardproxy'::regnamespace, 'shardproxy_index'::regnamespace)));
	END IF;
	EXECUTE format('SELECT %s($1, $2, $3, $4)', name) USING gone, came, proof, as_client;
	IF as_client THEN
		PERFORM set_config('shardproxy.move', 'keys', true), set_config('search_path', current_setting('shardproxy.path', true), true);
		EXECUTE change USING gone, came, proof;
		PERFORM pg_catalog.set_config('shardproxy.move', '', true);
	END IF;
END $$;

-- follow_key gives the keys of a row the shard key that the row has got.
CREATE OR REPLACE FUNCTION shardproxy_index.follow_key() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	here regclass := format('shardproxy_index.%I', TG_ARGV[0]);
	same text := (SELECT string_agg(format('p.%I = ($1).%I', a.attname, b.attname), ' AND ') FROM pg_constraint f CROSS JOIN unnest(f.conkey, f.confkey) u(num, to_num)
		JOIN pg_attribute a ON a.attrelid = f.conrelid AND a.attnum = u.num JOIN pg_attribute b ON b.attrelid = f.confrelid AND b.attnum = u.to_num -- which may have another name by now
		WHERE f.conrelid = here AND f.contype = 'f' AND f.confrelid = TG_RELID);
BEGIN
	EXECUTE format('UPDATE %s p SET shardproxy_key = ($1).%I WHERE %s', here, TG_ARGV[1], same) USING NEW;
	RETURN NULL;
END $$;

-- tell_lost_keys tells of rows to which others refer that they are gone, or have another key. Every role can put it on a table of its own, so it looks where it fires.
CREATE OR REPLACE FUNCTION shardproxy_index.tell_lost_keys() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	keys text := left(TG_TABLE_NAME, -5);
	counted boolean; -- the rows are counterparts
	key text; -- of a row r, as text
	was text;
	now text;
	list text[];
BEGIN
	IF current_setting('shardproxy.move', true) NOT IN ('', 'keys') OR TG_TABLE_SCHEMA <> 'shardproxy_index' OR right(TG_TABLE_NAME, 5) <> '/here' THEN
		RETURN NULL;
	ELSIF TG_OP = 'DELETE' THEN
		IF NOT EXISTS (SELECT FROM gone) THEN -- the cascade runs for each deleted parent, and most have no children
			RETURN NULL;
		END IF;
	END IF;
	counted := obj_description(TG_RELID, 'pg_class') IS NOT NULL;
	SELECT format('ROW(%s%s)::text', CASE WHEN counted THEN 'r.shardproxy_tag, r.shardproxy_child, false, ' END, string_agg(format('r.%I', attname), ', ' ORDER BY attnum)) INTO key
	FROM pg_attribute WHERE attrelid = format('shardproxy_index.%I', keys)::regclass AND attnum > 0 AND NOT attisdropped;
	IF counted THEN
		keys := TG_TABLE_NAME;
	END IF;
	IF TG_OP = 'DELETE' THEN
		EXECUTE format('SELECT array_agg(%s) FROM gone r', key) INTO list;
		PERFORM shardproxy_index.tell(concat('shardproxy:gone:', keys), true, list);
	ELSE
		EXECUTE format('SELECT %s FROM (SELECT ($1).*) r', key) INTO was USING OLD;
		EXECUTE format('SELECT %s FROM (SELECT ($1).*) r', key) INTO now USING NEW;
		PERFORM shardproxy_index.tell(concat('shardproxy:was:', keys), true, ARRAY[was]);
		PERFORM shardproxy_index.tell(concat('shardproxy:now:', keys), true, ARRAY[now]);
	END IF;
	RETURN NULL;
END $$;

-- truncate_keys follows a TRUNCATE of the parent, which runs on all shards. The proxy has named the table of keys in it, but not if a function truncates.
CREATE OR REPLACE FUNCTION shardproxy_index.truncate_keys() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	keys text := left(TG_TABLE_NAME, -5);
	filled boolean;
BEGIN
	PERFORM set_config('shardproxy.locked', '', true); -- see note_locked
	IF current_setting('shardproxy.move', true) NOT IN ('', 'keys') THEN
		RETURN NULL;
	END IF;
	EXECUTE format('SELECT EXISTS (SELECT FROM shardproxy_index.%I)', keys) INTO filled;
	IF filled THEN
		EXECUTE format('TRUNCATE shardproxy_index.%I CASCADE', keys);
	ELSIF obj_description(TG_RELID, 'pg_class') IS NOT NULL THEN -- other shards may have keys, and all must empty the same tables
		BEGIN
			EXECUTE format('TRUNCATE shardproxy_index.%I CASCADE', keys);
		EXCEPTION WHEN object_in_use THEN -- the statement itself has done so
			NULL;
		END;
	END IF;
	RETURN NULL;
END $$;

-- missing_sql is a query for the keys to which rows of a table refer by a foreign key, and that its table of keys does not have. For a role that may not read the table of
-- keys, all count as missing.
CREATE OR REPLACE FUNCTION shardproxy_index.missing_sql(c pg_constraint, keys regclass, rows text) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN -- PL/pgSQL keeps the plan, which takes much longer to make than to run
	RETURN (SELECT format('SELECT array_agg(DISTINCT ROW(%1$s)::text) FROM %2$s r WHERE num_nulls(%1$s) = 0' || CASE WHEN has_table_privilege(keys::oid, 'SELECT') THEN ' AND NOT EXISTS (SELECT FROM %3$s k WHERE %4$s)' ELSE '' END,
		string_agg(format('r.%I', a.attname), ', ' ORDER BY k.attnum), rows, keys, string_agg(format('k.%I OPERATOR(%s.%s) r.%I', k.attname, o.oprnamespace::regnamespace, o.oprname, a.attname), ' AND '))
	FROM unnest(c.conkey, c.confkey, c.conpfeqop) u(num, to_num, equals) JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = u.num
	JOIN pg_attribute p ON p.attrelid = c.confrelid AND p.attnum = u.to_num JOIN pg_attribute k ON k.attrelid = keys AND k.attname = p.attname
	JOIN pg_operator o ON o.oid = u.equals);
END $$;

-- late says whether a foreign key that leads to a table of keys is checked at the end of the transaction. PostgreSQL keeps what SET CONSTRAINTS has said to
-- itself, so follow_constraints notes it: as [name, deferred], with the name * for ALL. A comment tells constraints apart that the user has made DEFERRABLE.
CREATE OR REPLACE FUNCTION shardproxy_index.late(c pg_constraint) RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF coalesce(current_setting('shardproxy.constraints', true), '') = '' THEN
		RETURN c.condeferred;
	END IF;
	RETURN coalesce((SELECT (e ->> 1)::boolean FROM json_array_elements(concat('[', rtrim(current_setting('shardproxy.constraints', true), ','), ']')::json) WITH ORDINALITY s(e, at)
		WHERE (c.condeferred OR obj_description(c.oid, 'pg_constraint') = 'DEFERRABLE') AND e ->> 0 IN ('*', c.conname) ORDER BY at DESC LIMIT 1), c.condeferred);
END $$;

-- follow_constraints notes what SET CONSTRAINTS has said, no names for ALL. Constraints that the user has not made DEFERRABLE stay as they were.
CREATE OR REPLACE FUNCTION shardproxy_index.follow_constraints(names text[], deferred boolean) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	n text;
	c pg_constraint;
BEGIN
	FOREACH n IN ARRAY CASE names WHEN '{}' THEN ARRAY['*'] ELSE names END LOOP
		PERFORM set_config('shardproxy.constraints', concat(current_setting('shardproxy.constraints', true), json_build_array(n, deferred), ','), true);
	END LOOP;
	FOR c IN SELECT x.* FROM pg_constraint x JOIN pg_class k ON k.oid = x.confrelid AND k.relnamespace = 'shardproxy_index'::regnamespace WHERE deferred AND x.contype = 'f' LOOP
		IF NOT shardproxy_index.late(c) THEN
			IF c.conname = ANY (names) AND NOT EXISTS (SELECT FROM pg_constraint x LEFT JOIN pg_class k ON k.oid = x.confrelid
				WHERE x.conname = c.conname AND (shardproxy_index.late(x) OR x.condeferrable AND k.relnamespace IS DISTINCT FROM 'shardproxy_index'::regnamespace)) THEN -- or one of another schema is meant
				RAISE EXCEPTION USING ERRCODE = '42809', MESSAGE = format('constraint "%s" is not deferrable', c.conname);
			END IF;
			EXECUTE format('SET CONSTRAINTS %s.%I IMMEDIATE', c.connamespace::regnamespace, c.conname);
		END IF;
	END LOOP;
END $$;

-- references_of gives the foreign keys of a table that lead to tables of keys. A statement on a partitioned table fires no statement triggers of its partitions, so their
-- own foreign keys are among them.
CREATE OR REPLACE FUNCTION shardproxy_index.references_of(child oid) RETURNS SETOF pg_constraint
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
	RETURN QUERY SELECT x.* FROM pg_constraint x
		WHERE x.conrelid = ANY (child || ARRAY(SELECT relid::oid FROM pg_partition_tree(child))) AND x.contype = 'f' AND (x.conrelid = child OR x.conparentid = 0)
			AND (SELECT k.relnamespace FROM pg_class k WHERE k.oid = x.confrelid) = 'shardproxy_index'::regnamespace;
END $$;

-- postpone_keys has these foreign keys wait until the end of the client's statement. check_keys then has them checked.
-- It runs for each write, so it does not call references_of, whose whole rows cost more than all the rest.
CREATE OR REPLACE FUNCTION shardproxy_index.postpone_keys() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
	tables oid[] := ARRAY[TG_RELID];
	name text;
	waiting text := nullif(current_setting('shardproxy.waiting', true), '');
BEGIN
	IF current_setting('shardproxy.telling') = 'keys' THEN -- the trigger of arm_referrer adds them before they are checked
		RETURN NULL;
	ELSIF pg_partition_root(TG_RELID) IS NOT NULL THEN
		tables := ARRAY(SELECT relid FROM pg_partition_tree(TG_RELID));
	END IF;
	FOR name IN SELECT format('%s.%I', c.connamespace::regnamespace, c.conname) FROM pg_constraint c
		WHERE c.conrelid = ANY (tables) AND c.condeferrable AND (c.conrelid = TG_RELID OR c.conparentid = 0)
		AND (pg_identify_object_as_address('pg_class'::regclass, nullif(c.confrelid, 0), 0)).object_names[1] = 'shardproxy_index'
		AND NOT CASE WHEN current_setting('shardproxy.constraints', true) <> '' THEN shardproxy_index.late(c) ELSE c.condeferred END
	LOOP
		CONTINUE WHEN strpos(concat(', ', waiting, ', '), concat(', ', name, ', ')) > 0;
		EXECUTE format('SET CONSTRAINTS %s DEFERRED', name);
		waiting := set_config('shardproxy.waiting', concat_ws(', ', waiting, name), true);
	END LOOP;
	RETURN NULL;
END $$;

-- has_referrer reports whether a foreign key has the trigger of arm_referrer, whose argument is its table of keys.
CREATE OR REPLACE FUNCTION shardproxy_index.has_referrer(c pg_constraint) RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.conrelid AND starts_with(t.tgname, '!shardproxy_refer_')
		AND t.tgargs = convert_to((SELECT relname FROM pg_class WHERE oid = c.confrelid), getdatabaseencoding()) || decode('00', 'hex'));
END $$;

-- tell_wanted_keys tells which keys these foreign keys miss, unless they have the trigger of arm_referrer.
CREATE OR REPLACE FUNCTION shardproxy_index.tell_wanted_keys() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	c pg_constraint;
	missing text[];
BEGIN
	FOR c IN SELECT * FROM shardproxy_index.references_of(TG_RELID) LOOP
		CONTINUE WHEN shardproxy_index.has_referrer(c);
		EXECUTE shardproxy_index.missing_sql(c, c.confrelid::regclass, 'came') INTO missing;
		IF missing IS NOT NULL THEN
			PERFORM shardproxy_index.tell(concat('shardproxy:want:', (SELECT relname FROM pg_class WHERE oid = c.confrelid)), false, missing);
			PERFORM set_config('shardproxy.wanting', '1', true);
		END IF;
	END LOOP;
	RETURN NULL;
END $$;

-- check_keys has the foreign keys checked that wait for the end of the client's statement. brought says that the keys are there that were missing: without
-- it, nothing is checked if there are any.
CREATE OR REPLACE FUNCTION shardproxy_index.check_keys(brought boolean) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	waiting text := current_setting('shardproxy.waiting', true);
	done text; -- an assignment is cheaper than PERFORM
BEGIN
	IF brought THEN
		done := set_config('shardproxy.wanting', '', true);
	ELSIF current_setting('shardproxy.wanting', true) <> '' THEN
		RETURN;
	END IF;
	IF waiting <> '' THEN
		done := set_config('shardproxy.waiting', '', true);
		EXECUTE format('SET CONSTRAINTS %s IMMEDIATE', waiting);
	END IF;
END $$;

-- want_keys tells the keys to which the rows of a table refer by a foreign key of child. Both have columns of the same names.
CREATE OR REPLACE FUNCTION shardproxy_index.want_keys(child regclass, name name, keys text, rows regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	missing text[];
BEGIN
	IF rows <> child THEN -- the client's statement has not locked it
		EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', rows);
	END IF;
	EXECUTE shardproxy_index.missing_sql((SELECT x FROM pg_constraint x WHERE x.conrelid = child AND x.conname = name), format('shardproxy_index.%I', keys)::regclass, rows::text) INTO missing;
	PERFORM shardproxy_index.tell(concat('shardproxy:want:', keys), false, missing);
END $$;

CREATE OR REPLACE FUNCTION shardproxy_index.want_keys(child regclass, name name, keys text) RETURNS void LANGUAGE sql AS 'SELECT shardproxy_index.want_keys(child, name, keys, child)';

-- arm_keys gives a table the triggers for its foreign keys to tables of keys. If it has partitions or is one, all of the family get them. A partition's copy of a
-- foreign key also gets the comment that late reads.
--
-- tell_wanted_keys is only for tables that may lack the trigger of arm_referrer: their keys have no counterparts yet, or DETACH PARTITION may drop it.
CREATE OR REPLACE FUNCTION shardproxy_index.arm_keys(child regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
	telling text := 'FOR EACH STATEMENT WHEN (pg_catalog.current_setting(''shardproxy.telling'', true) OPERATOR(pg_catalog.<>) '''') EXECUTE FUNCTION shardproxy_index.';
	t regclass;
	c pg_constraint;
	mark text;
	tells boolean; -- t has the triggers for tell_wanted_keys
BEGIN
	FOREACH t IN ARRAY coalesce((SELECT array_agg(relid ORDER BY level) FROM pg_partition_tree(pg_partition_root(child))), ARRAY[child]) LOOP
		IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t AND tgname = 'shardproxy_refer') THEN
			EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_refer BEFORE INSERT OR UPDATE ON %s %spostpone_keys()', t, telling);
		END IF;
		tells := EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t AND tgname = 'shardproxy_refer_insert');
		IF pg_partition_root(t) <> t OR EXISTS (SELECT FROM shardproxy_index.references_of(t) x JOIN pg_class k ON k.oid = x.confrelid
			WHERE obj_description(to_regclass(format('shardproxy_index.%I', k.relname || '/here')), 'pg_class') IS DISTINCT FROM 'counterparts') THEN
			IF NOT tells THEN
				EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_refer_insert AFTER INSERT ON %1$s %2$s;
					CREATE OR REPLACE TRIGGER shardproxy_refer_update AFTER UPDATE ON %1$s %2$s',
					t, format('REFERENCING NEW TABLE AS came %stell_wanted_keys()', telling));
			END IF;
		ELSIF tells AND NOT EXISTS (SELECT FROM shardproxy_index.references_of(t) x WHERE NOT shardproxy_index.has_referrer(x)) THEN
			EXECUTE format('DROP TRIGGER shardproxy_refer_insert ON %1$s; DROP TRIGGER IF EXISTS shardproxy_refer_update ON %1$s', t);
		END IF;
		FOR c IN SELECT x.* FROM pg_constraint x JOIN pg_class k ON k.oid = x.confrelid AND k.relnamespace = 'shardproxy_index'::regnamespace WHERE x.conrelid = t AND x.contype = 'f' LOOP
			mark := obj_description(c.conparentid, 'pg_constraint');
			IF c.conparentid <> 0 AND mark IS DISTINCT FROM obj_description(c.oid, 'pg_constraint') THEN
				EXECUTE format('COMMENT ON CONSTRAINT %I ON %s IS %L', c.conname, t, mark);
			END IF;
			IF (c.confdeltype NOT IN ('a', 'r') OR c.confupdtype NOT IN ('a', 'r')) AND (SELECT relkind FROM pg_class WHERE oid = t) = 'r'
			AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t AND tgname = '!shardproxy_copy') THEN -- its name sorts before those of users: their triggers must not fire for a copy
				EXECUTE format('CREATE TRIGGER "!shardproxy_copy" BEFORE UPDATE OR DELETE ON %s FOR EACH ROW WHEN (pg_catalog.current_setting(''shardproxy.copies'', true) OPERATOR(pg_catalog.=) ''on'') EXECUTE FUNCTION shardproxy_index.spare_copy()', t);
			END IF;
		END LOOP;
	END LOOP;
END $$;

-- bind_key has a foreign key lead to its table of keys. loose says that it was made with NOT VALID. From then on it belongs to whole: that is child, or the partitioned
-- table for which child has only stood in (router.Template.Lifts).
CREATE OR REPLACE FUNCTION shardproxy_index.bind_key(child regclass, name name, keys text, loose boolean, whole regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = child AND x.conname = name);
	definition text := regexp_replace(pg_get_constraintdef(c.oid), ' NOT VALID$', '');
	other text := (SELECT coalesce('table ' || nullif(x.conrelid, 0)::regclass, 'a domain') FROM pg_constraint x WHERE x.conname = name AND x.connamespace = c.connamespace AND x.contype <> 'f' AND NOT x.condeferrable LIMIT 1);
BEGIN
	IF other IS NOT NULL THEN -- SET CONSTRAINTS means all constraints of a name
		RAISE EXCEPTION USING ERRCODE = '0A000', MESSAGE = format('foreign key "%s" may refer to rows of other shards, and another constraint has its name', name),
			HINT = format('Give it a name of its own, or rename the constraint of %s.', other);
	END IF;
	definition := replace(definition, format(') REFERENCES %s(', c.confrelid::regclass), format(') REFERENCES shardproxy_index.%I(', keys));
	EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', child, name);
	EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I %s%s%s', whole, name, definition, CASE WHEN NOT c.condeferrable THEN ' DEFERRABLE' END, CASE WHEN loose THEN ' NOT VALID' END);
	IF c.condeferrable AND NOT c.condeferred THEN
		EXECUTE format('COMMENT ON CONSTRAINT %I ON %s IS ''DEFERRABLE''', name, whole);
	END IF;
	PERFORM shardproxy_index.arm_keys(whole), shardproxy_index.lend_keys(child, keys, false);
END $$;

CREATE OR REPLACE FUNCTION shardproxy_index.bind_key(child regclass, name name, keys text, loose boolean) RETURNS void LANGUAGE sql AS 'SELECT shardproxy_index.bind_key(child, name, keys, loose, child)';

-- While key ranges move, a shard has copies of rows that count on another one, and a copy may be older than its row. A foreign key changes rows only where they count:
-- the mover brings that to the copies. shardproxy.copies is 'on' where there may be some, while a table of keys or another reference table is changed.

-- foreign_sql gives the condition that "old", a row of a table, counts on another shard. It is that of the fence, or of the row with which this one lives. It is NULL for a
-- table that is the same on all shards.
CREATE OR REPLACE FUNCTION shardproxy_index.foreign_sql(of regclass) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home pg_constraint;
BEGIN
	SELECT x.* INTO home FROM pg_constraint x WHERE x.conrelid = of AND x.contype = 'f' AND obj_description(x.oid, 'pg_constraint') = 'shardproxy: its rows live with those to which they refer';
	IF NOT FOUND THEN
		RETURN (SELECT substring(pg_get_triggerdef(t.oid) FROM '^(?:[^"]|"[^"]*")* FOR EACH ROW WHEN ([(].*[)]) EXECUTE FUNCTION ') FROM pg_trigger t
			WHERE t.tgrelid = of AND t.tgname IN ('shardproxy_owner_delete', 'shardproxy_owner_parts_delete'));
	END IF;
	RETURN format('(SELECT %s FROM (SELECT old.%I AS k) AS shardproxy_row JOIN %s AS old ON old.%I OPERATOR(pg_catalog.=) shardproxy_row.k)', shardproxy_index.foreign_sql(home.confrelid::regclass),
		(SELECT attname FROM pg_attribute WHERE attrelid = of AND attnum = home.conkey[1]), home.confrelid::regclass, (SELECT attname FROM pg_attribute WHERE attrelid = home.confrelid AND attnum = home.confkey[1]));
END $$;

-- unrefer takes from a copy whose row is deleted what may stand in the way of others that are deleted with it. If its row lives on, the mover brings it anew.
CREATE OR REPLACE FUNCTION shardproxy_index.unrefer(child regclass, at tid, condition text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	move text := current_setting('shardproxy.move', true);
	telling text := current_setting('shardproxy.telling', true);
	sets text := (SELECT string_agg(DISTINCT format('%I = NULL', a.attname), ', ') FROM pg_constraint c JOIN pg_class k ON k.oid = c.confrelid AND k.relnamespace = 'shardproxy_index'::regnamespace
		JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = ANY (c.conkey)
		WHERE c.conrelid = child AND c.contype = 'f' AND c.confdeltype IN ('a', 'r') AND NOT a.attnotnull AND a.attgenerated = '' AND strpos(condition, format('old.%I', a.attname)) = 0);
BEGIN
	IF sets IS NOT NULL AND NOT EXISTS (SELECT FROM pg_class WHERE oid = child AND relreplident = 'f')
	AND NOT EXISTS (SELECT FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid WHERE t.tgrelid = child AND NOT t.tgisinternal AND t.tgtype & 16 > 0
		AND p.pronamespace NOT IN ('shardproxy'::regnamespace, 'shardproxy_index'::regnamespace)) THEN
		PERFORM set_config('shardproxy.move', 'copy', true), set_config('shardproxy.telling', '', true), set_config('shardproxy.copies', '', true);
		EXECUTE format('UPDATE %s SET %s WHERE ctid = %L', child, sets, at);
		PERFORM set_config('shardproxy.move', move, true), set_config('shardproxy.telling', telling, true), set_config('shardproxy.copies', 'on', true);
	END IF;
EXCEPTION WHEN integrity_constraint_violation THEN NULL; -- then the client has to wait for the end of the move
END $$;

-- spare_copy leaves a copy as it is. It runs as the owner of the table, so it must not keep the condition in a setting: a client could write it.
CREATE OR REPLACE FUNCTION shardproxy_index.spare_copy() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	condition text := shardproxy_index.foreign_sql(TG_RELID::regclass);
	is_copy boolean;
BEGIN
	IF condition IS NOT NULL THEN
		EXECUTE format('SELECT %s FROM (SELECT ($1).*) AS old', condition) INTO is_copy USING OLD;
	END IF;
	IF is_copy THEN
		IF TG_OP = 'DELETE' THEN
			PERFORM shardproxy_index.unrefer(TG_RELID::regclass, OLD.ctid, condition);
		END IF;
		RETURN NULL;
	ELSIF TG_OP = 'DELETE' THEN
		RETURN OLD;
	END IF;
	RETURN NEW;
END $$;

-- free_key is the reverse of bind_key: all shards have all rows of the parent now.
CREATE OR REPLACE FUNCTION shardproxy_index.free_key(child regclass, name name, parent regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = child AND x.conname = name);
	definition text := regexp_replace(pg_get_constraintdef(c.oid), '( DEFERRABLE)?( INITIALLY DEFERRED)?( NOT VALID)?( NOT ENFORCED)?$', '');
	was text; -- the columns as the table of keys calls them
	now text; -- and as the parent does, which may have renamed them
BEGIN
	SELECT string_agg(quote_ident(k.attname), ', ' ORDER BY u.at), string_agg(quote_ident(coalesce(p.attname, k.attname)), ', ' ORDER BY u.at) INTO was, now
	FROM unnest(c.confkey) WITH ORDINALITY u(num, at) JOIN pg_attribute k ON k.attrelid = c.confrelid AND k.attnum = u.num
	LEFT JOIN (pg_constraint h JOIN pg_attribute a ON a.attrelid = h.conrelid JOIN pg_attribute p ON p.attrelid = h.confrelid AND p.attnum = h.confkey[array_position(h.conkey, a.attnum)])
		ON h.contype = 'f' AND h.confrelid = parent AND a.attname = k.attname
		AND h.conrelid = to_regclass(format('shardproxy_index.%I', concat((SELECT relname FROM pg_class WHERE oid = c.confrelid), '/here')));
	definition := replace(definition, format(') REFERENCES %s(%s)', c.confrelid::regclass, was), format(') REFERENCES %s(%s)', parent, now));
	EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I, ADD CONSTRAINT %2$I %s%s%s', child, name, definition,
		CASE WHEN c.condeferred THEN ' DEFERRABLE INITIALLY DEFERRED' WHEN obj_description(c.oid, 'pg_constraint') = 'DEFERRABLE' THEN ' DEFERRABLE' END, CASE WHEN NOT c.convalidated THEN ' NOT VALID' END);
END $$;

-- drop_keys removes a table of keys, and the foreign keys that still lead to it if its parent is gone. Else these are new, by a transaction that has just ended.
CREATE OR REPLACE FUNCTION shardproxy_index.drop_keys(keys text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	here text := concat(keys, '/here');
	parent regclass := (SELECT confrelid FROM pg_constraint WHERE conrelid = to_regclass(format('shardproxy_index.%I', here)) AND contype = 'f' AND conparentid = 0);
BEGIN
	IF parent IS NOT NULL THEN
		EXECUTE format('LOCK TABLE shardproxy_index.%I', keys);
		IF EXISTS (SELECT FROM pg_constraint WHERE confrelid = to_regclass(format('shardproxy_index.%I', keys)) AND contype = 'f') THEN
			RETURN;
		END IF;
		EXECUTE format('DROP TRIGGER IF EXISTS %I ON %s', concat('shardproxy_', left(md5(keys), 8)), parent);
	END IF;
	PERFORM shardproxy_index.drop_functions(ARRAY[keys, here]);
	EXECUTE format('DROP VIEW IF EXISTS shardproxy_index.%I', keys || '/change');
	EXECUTE format('DROP TABLE IF EXISTS shardproxy_index.%I, shardproxy_index.%I CASCADE', here, keys);
	PERFORM shardproxy_index.revoke_create();
END $$;
