-- What each shard has for foreign keys from feature level 2 on. It can run again at any time.
--
-- A table of keys then has only the keys to which rows of its own shard refer. "posts/here" has the counterparts: a row beside each post for each foreign key
-- (shardproxy_tag) and each shard key of rows that refer to the post (shardproxy_child, its hash). See topology/referrer.go.

-- counterpart_hash gives the SQL by which counterparts are found without their values. It is NULL unless the key is one column of a type that proxies hash.
CREATE OR REPLACE FUNCTION shardproxy_index.counterpart_hash(keys text) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT format(max(CASE WHEN a.atttypid = 'int8'::regtype THEN 'hashint8extended(%I, 8816678312871386365)' WHEN a.atttypid = 'uuid'::regtype THEN 'uuid_hash_extended(%I, 8816678312871386365)'
		WHEN a.atttypid IN ('text'::regtype, 'varchar'::regtype) THEN 'hashtextextended(%I::text COLLATE "C", 8816678312871386365)' END), max(a.attname::text))
	FROM pg_attribute a WHERE a.attrelid = format('shardproxy_index.%I', keys)::regclass AND a.attnum > 0 AND NOT a.attisdropped HAVING count(*) = 1);
END $$;

-- widen_keys adds the columns of counterparts, and gives the statements that make their indexes. how is '' or 'CONCURRENTLY'.
CREATE OR REPLACE FUNCTION shardproxy_index.widen_keys(keys text, how text) RETURNS SETOF text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
	here text := format('shardproxy_index.%I', keys || '/here');
	failed regclass;
BEGIN
	IF obj_description(here::regclass, 'pg_class') IS NOT NULL THEN
		RETURN;
	END IF;
	EXECUTE format('ALTER TABLE %s ADD IF NOT EXISTS shardproxy_tag int NOT NULL DEFAULT 0, ADD IF NOT EXISTS shardproxy_child bigint NOT NULL DEFAULT 0', here);
	FOR failed IN SELECT indexrelid FROM pg_index WHERE indrelid = here::regclass AND NOT indisvalid LOOP
		EXECUTE format('DROP INDEX %s', failed);
	END LOOP;
	RETURN QUERY SELECT format('CREATE UNIQUE INDEX %s IF NOT EXISTS %I ON %s (%s, shardproxy_tag, shardproxy_child)', how, keys || '/here/key', here, string_agg(quote_ident(attname), ', ' ORDER BY attnum))
		FROM pg_attribute WHERE attrelid = format('shardproxy_index.%I', keys)::regclass AND attnum > 0 AND NOT attisdropped;
	RETURN QUERY SELECT format('CREATE INDEX %s IF NOT EXISTS %I ON %s (%s)', how, keys || '/here/hash', here, h) FROM shardproxy_index.counterpart_hash(keys) h WHERE h IS NOT NULL;
END $$;

-- count_children follows these statements: from then on a parent may have several counterparts. mark is the comment of their table. find_keys has to follow.
CREATE OR REPLACE FUNCTION shardproxy_index.count_children(keys text, mark text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
	here regclass := format('shardproxy_index.%I', keys || '/here');
BEGIN
	IF obj_description(here, 'pg_class') IS NULL THEN
		EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I, ADD PRIMARY KEY USING INDEX %I', here, (SELECT conname FROM pg_constraint WHERE conrelid = here AND contype = 'p'), keys || '/here/key');
	END IF;
	EXECUTE format('COMMENT ON TABLE %s IS %L', here, mark);
END $$;

-- counterpart_functions is the part of find_keys for a table of keys with counterparts. owned is the condition that the shard owns row p of the parent, and key its shard key.
CREATE OR REPLACE FUNCTION shardproxy_index.counterpart_functions(keys text, key text, owned text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $make$
DECLARE
	definer CONSTANT text := ' SECURITY DEFINER SET search_path = pg_catalog, pg_temp';
	name text := format('shardproxy_index.%I', keys);
	here text := format('shardproxy_index.%I', keys || '/here');
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = here::regclass AND x.contype = 'f' AND x.conparentid = 0);
	hash text := shardproxy_index.counterpart_hash(keys);
	column_name name := (SELECT attname FROM pg_attribute WHERE attrelid = c.conrelid AND attnum = c.conkey[1]);
	only_ text := (SELECT CASE relkind WHEN 'r' THEN 'ONLY' END FROM pg_class WHERE oid = c.confrelid);
	same text;   -- the condition that k is the key of p, a row of our tables
	parent text; -- the same for a row of the parent
	head text;   -- a statement, before the name of the parent
	tail text;   -- and behind it
	variables text; -- of the functions that add counterparts
	lock_parent text; -- their statements that lock the parent with key k, and set shardproxy_found
	try_parent text;  -- the same, but they pass over a parent for which they would wait
	counterpart text; -- their query for the counterpart, without SELECT
	next_item text;   -- their statements that read item shardproxy_n of the lists
	add_counterpart text;
	for_list text;
	kept_plans CONSTANT text := ' SET row_security = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off';
BEGIN
	SELECT string_agg(format('%s OPERATOR(%s.%s) p.%I', k, o.oprnamespace::regnamespace, o.oprname, a.attname), ' AND '),
	       string_agg(format('%s OPERATOR(%s.%s) p.%I', k, o.oprnamespace::regnamespace, o.oprname, b.attname), ' AND ')
	INTO same, parent FROM unnest(c.conkey, c.confkey, c.conppeqop) u(num, to_num, equals) JOIN pg_operator o ON o.oid = u.equals
	JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = u.num JOIN pg_attribute b ON b.attrelid = c.confrelid AND b.attnum = u.to_num,
	shardproxy_index.field_sql('k', a.attname) k;
	variables := format($b$
#variable_conflict use_column
DECLARE
	k %s;
	shardproxy_by int; -- the tag
	shardproxy_to bigint; -- the hash of the children
	shardproxy_row record; -- of the parent. A variable of the type of its shard key might refuse NULL
	shardproxy_parent regclass;
	shardproxy_found boolean;$b$, name);
	SELECT max(sql) FILTER (WHERE waits), max(sql) FILTER (WHERE NOT waits) INTO lock_parent, try_parent FROM unnest(ARRAY[true, false]) waits, format($b$
	IF shardproxy_parent IS NULL THEN
		SELECT x.confrelid INTO shardproxy_parent FROM pg_constraint x WHERE x.conrelid = %1$L::regclass AND x.contype = 'f' AND x.conparentid = 0;
	END IF;
	IF shardproxy_parent = to_regclass(%2$L) THEN
		%3$s%2$s p %4$s INTO shardproxy_row;
	ELSE -- the parent, or its schema, has another name by now
		EXECUTE %3$L || shardproxy_parent::text || ' p, (SELECT ($1).*) k ' || %4$L INTO shardproxy_row USING k;
	END IF;
	shardproxy_found := shardproxy_row.locked IS TRUE;$b$, here, c.confrelid::regclass,
		format('SELECT true AS locked, p.%I AS key, p.xmin AS writer FROM %s ', key, only_),
		format('WHERE %s AND %s FOR KEY SHARE OF p%s', parent, owned, CASE WHEN NOT waits THEN ' SKIP LOCKED' END)) sql;
	next_item := format($b$
		k := $1[shardproxy_n]::%s;
		shardproxy_by := split_part($2[shardproxy_n], ',', 1)::int;
		shardproxy_to := split_part($2[shardproxy_n], ',', 2)::bigint;$b$, name);
	counterpart := format('FROM %s p WHERE %s AND p.shardproxy_tag = shardproxy_by AND p.shardproxy_child = shardproxy_to', here, same);
	add_counterpart := format('INSERT INTO %s SELECT k.*, shardproxy_row.key, shardproxy_by, shardproxy_to
		WHERE shardproxy_found AND NOT EXISTS (SELECT %s) ON CONFLICT DO NOTHING', here, counterpart);

	-- This one locks the parent with a key until the transaction ends, and adds a counterpart. It is false if the shard owns no such parent.
	PERFORM shardproxy_index.define(here || '(text, integer, bigint) RETURNS boolean' || kept_plans || definer, format($b$%s
BEGIN
	k := $1::%s;%s
	IF shardproxy_found THEN
		shardproxy_by := $2;
		shardproxy_to := $3;
		%s;
	END IF;
	RETURN shardproxy_found;
END $b$, variables, name, lock_parent, add_counterpart));

	-- The same for a list of keys, and one of tags with hashes such as '7,-81'. It gives the keys that it has found, and then '' if all had their counterparts.
	-- Committed children ('7,-81,old') need no lock if they have their counterpart: a DELETE of the parent finds them.
	-- The INSERT also runs without a parent, so that the fence refuses a caller who looks here by an old map.
	for_list := format($b$
	shardproxy_all boolean := $1 <> '{}';
BEGIN
	FOR shardproxy_n IN 1 .. cardinality($1) LOOP%s
		IF $2[shardproxy_n] LIKE '%%,old' THEN
			IF EXISTS (SELECT %s) THEN
				RETURN NEXT $1[shardproxy_n];
				CONTINUE;
			END IF;
		END IF;%s
		%s;
		shardproxy_all := shardproxy_all AND shardproxy_found AND NOT FOUND;
		IF shardproxy_found THEN
			RETURN NEXT $1[shardproxy_n];
		END IF;
	END LOOP;
	IF shardproxy_all THEN
		RETURN NEXT '';
	END IF;
END $b$, next_item, counterpart, lock_parent, add_counterpart);
	PERFORM shardproxy_index.define(here || '(text[], text[]) RETURNS SETOF text' || kept_plans || definer, variables || for_list);
	variables := variables || format($b$
	shardproxy_done text := shardproxy.demand_proof($3, %L, array_to_string($1, '', '?'), array_to_string($2, '', '?'));$b$, 'change ' || keys || '/here');
	PERFORM shardproxy_index.define(here || '(text[], text[], bytea) RETURNS SETOF text' || kept_plans || definer, variables || for_list);

	-- This one only locks the parents, and with $4 it waits for them. It gives each key that it has found, the counterpart if that is still to be added, a transaction
	-- with whose end the parent was there, and the oldest transaction that runs now.
	PERFORM shardproxy_index.define(here || '(text[], text[], bytea, boolean) RETURNS TABLE (shardproxy_of text, shardproxy_lacks text, shardproxy_since bigint, shardproxy_oldest xid8)'
		|| kept_plans || definer, format($b$%s
	shardproxy_added xid; -- by which the counterpart was added
	shardproxy_next bigint;
BEGIN
	FOR shardproxy_n IN 1 .. cardinality($1) LOOP%s
		IF $4 THEN%s
		ELSE%s
		END IF;
		IF NOT shardproxy_found THEN
			%s;
			CONTINUE;
		END IF;
		SELECT p.xmin INTO shardproxy_added %s;
		shardproxy_of := $1[shardproxy_n];
		shardproxy_lacks := CASE WHEN NOT FOUND THEN ROW(k.*, shardproxy_row.key, shardproxy_by, shardproxy_to)::text END;
		shardproxy_next := pg_snapshot_xmax(pg_current_snapshot())::text::bigint;
		shardproxy_since := shardproxy_next - greatest((shardproxy_next - shardproxy_row.writer::text::bigint) & 4294967295, (shardproxy_next - shardproxy_added::text::bigint) & 4294967295);
		shardproxy_oldest := pg_snapshot_xmin(pg_current_snapshot());
		RETURN NEXT;
	END LOOP;
END $b$, variables, next_item, lock_parent, try_parent, add_counterpart, counterpart));

	-- This one gives the shard a key. The lock keeps an upgrade from removing it as unused.
	PERFORM shardproxy_index.define(name || '(text) RETURNS void' || definer, format($b$
#variable_conflict use_column
DECLARE
	k %1$s := $1::%1$s;
BEGIN
	PERFORM FROM %1$s p WHERE %2$s FOR KEY SHARE;
	IF NOT FOUND THEN
		INSERT INTO %1$s SELECT k.* ON CONFLICT DO NOTHING;
	END IF;
END $b$, name, same));
	-- The same for any owner of a table, while rows are copied to the shard.
	PERFORM shardproxy_index.define(name || '(text, boolean) RETURNS void' || definer, format($b$
BEGIN
	IF current_setting('session_replication_role') <> 'replica' THEN
		RAISE insufficient_privilege USING MESSAGE = 'permission denied: only rows that are copied to a shard bring their keys';
	END IF;
	PERFORM %s($1);
END $b$, name));

	IF hash IS NULL THEN
		RETURN;
	END IF;

	-- This one reports whether the shard has the parents with some keys, and all their children with the first of some tags. The other tags are those of other foreign keys.
	-- It is false for a role that may not see all parents, and while a transaction waits for its recovery.
	head := format('SELECT NOT EXISTS (SELECT FROM unnest($1) k(%I) WHERE num_nulls(k.%1$I) = 0 AND NOT EXISTS (SELECT FROM %s ', column_name, only_);
	tail := format(' p WHERE %s AND %s))', parent, owned);
	PERFORM shardproxy_index.define(format('%s(%s[], integer[]) RETURNS boolean STABLE', here, CASE WHEN hash ^@ 'hashint' THEN 'bigint' WHEN hash ^@ 'uuid' THEN 'uuid' ELSE 'text' END) || definer, format($b$
#variable_conflict use_column
DECLARE
	shardproxy_parent regclass := (SELECT r.oid FROM pg_constraint x JOIN pg_class r ON r.oid = x.confrelid WHERE x.conrelid = %1$L::regclass AND x.contype = 'f' AND x.conparentid = 0
		AND NOT r.relrowsecurity AND has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), r.oid, 'SELECT'));
	shardproxy_found boolean;
BEGIN
	IF shardproxy_parent IS NULL OR EXISTS (SELECT FROM pg_prepared_xacts x WHERE x.database = current_database() AND x.prepared < clock_timestamp() - interval '100 ms') THEN
		RETURN false;
	ELSIF shardproxy_parent = to_regclass(%2$L) THEN
		%3$s%2$s%4$s INTO shardproxy_found;
	ELSE
		EXECUTE %3$L || shardproxy_parent::text || %4$L INTO shardproxy_found USING $1;
	END IF;
	RETURN shardproxy_found AND NOT EXISTS (SELECT FROM %1$s p WHERE p.%5$I = ANY ($1) AND p.shardproxy_tag <> ALL ($2[2:]) AND NOT (p.shardproxy_tag = $2[1] AND shardproxy.owns(p.shardproxy_child)));
END $b$, here, c.confrelid::regclass, head, tail, column_name));

	-- This one gives the counterparts of the keys with some hashes. The tag 0 says that others may be missing: they are too many, or a transaction waits for its recovery.
	PERFORM shardproxy_index.define(here || '(text, bytea) RETURNS TABLE (shardproxy_of bigint, shardproxy_by int, shardproxy_to bigint) STABLE' || definer, format($b$
#variable_conflict use_column
BEGIN
	PERFORM shardproxy.demand_proof($2, %3$L, $1, '');
	RETURN QUERY SELECT 0::bigint, 0, 0::bigint FROM pg_prepared_xacts x WHERE x.database = current_database() AND x.prepared < clock_timestamp() - interval '100 ms' LIMIT 1;
	RETURN QUERY SELECT %2$s, CASE WHEN row_number() OVER () <= 10000 THEN p.shardproxy_tag ELSE 0 END, p.shardproxy_child FROM %1$s p
		WHERE %2$s = ANY ((SELECT concat('{', btrim($1, '{}'), '}')::int8[])::int8[]) LIMIT 10001;
END $b$, here, hash, 'find ' || keys || '/here'));
END $make$;

-- key_columns lists the columns of a foreign key as those of a row r, in the order of its table of keys. The foreign key may still lead to the parent.
CREATE OR REPLACE FUNCTION shardproxy_index.key_columns(child regclass, name name, keys text, r text) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT string_agg(shardproxy_index.field_sql(r, a.attname), ', ' ORDER BY k.attnum)
	FROM pg_constraint c CROSS JOIN unnest(c.conkey, c.confkey) u(num, to_num)
	JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = u.num JOIN pg_attribute p ON p.attrelid = c.confrelid AND p.attnum = u.to_num
	JOIN pg_attribute k ON k.attrelid = format('shardproxy_index.%I', keys)::regclass AND k.attname = p.attname WHERE c.conrelid = child AND c.conname = key_columns.name AND c.contype = 'f');
END $$;

-- references_sql is a query for what the rows of a table refer to by a foreign key of child, as its trigger would report it. hash is SQL for the shardproxy_child of a row NEW.
CREATE OR REPLACE FUNCTION shardproxy_index.references_sql(child regclass, name name, keys text, rows regclass, tag int, hash text) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT format('SELECT DISTINCT ROW(%s, %s, false, %3$s)::text FROM %4$s %5$s new WHERE num_nulls(%3$s) = 0', tag, hash, shardproxy_index.key_columns(child, name, keys, 'new'),
		(SELECT CASE relkind WHEN 'r' THEN 'ONLY' END FROM pg_class WHERE oid = rows), rows));
END $$;

-- want_counterparts is want_keys for a table of keys with counterparts.
CREATE OR REPLACE FUNCTION shardproxy_index.want_counterparts(child regclass, name name, keys text, rows regclass, tag int, hash text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
	list text[];
BEGIN
	IF obj_description(format('shardproxy_index.%I', keys || '/here')::regclass, 'pg_class') IS NULL THEN -- it is from before the upgrade
		PERFORM shardproxy_index.want_keys(child, name, keys, rows);
		RETURN;
	ELSIF rows <> child THEN -- the client's statement has not locked it
		EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', rows);
	END IF;
	EXECUTE format('SELECT nullif(ARRAY(%s), ''{}'')', shardproxy_index.references_sql(child, name, keys, rows, tag, hash)) INTO list;
	PERFORM shardproxy_index.tell(concat('shardproxy:want:', keys, '/here'), false, list);
END $$;

-- note_locked notes references such as '7,-81(5)' whose parents the transaction has locked, and whose counterparts and keys exist. Further rows with these
-- references report nothing. Only the transaction itself can remove such a parent, and each function that removes keys then empties the setting.
-- The last 16 are kept, as each new row reads the list.
CREATE OR REPLACE FUNCTION shardproxy_index.note_locked(list text[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	done text;
BEGIN
	done := set_config('shardproxy.locked', (list || nullif(current_setting('shardproxy.locked', true), '')::text[])[:16]::text, true);
END $$;

-- arm_referrer gives a foreign key the trigger that sees to the counterparts of its rows. key is the shard key of child, or NULL. The trigger fires before the foreign key is checked.
-- It also fires for rows that are copied to the shard, which needs their keys then.
CREATE OR REPLACE FUNCTION shardproxy_index.arm_referrer(child regclass, name name, keys text, trigger text, tag int, key text, hash text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan AS $arm$
DECLARE
	function text := format('shardproxy_index.%I', trigger);
	table_of_keys text := format('shardproxy_index.%I', keys);
	columns text := shardproxy_index.key_columns(child, name, keys, 'NEW');
	same text := (SELECT string_agg(format('p.%1$I OPERATOR(%2$s.%3$s) (shardproxy_value::%4$s).%1$I', a.attname, o.oprnamespace::regnamespace, o.oprname, table_of_keys), ' AND ')
		FROM pg_constraint c CROSS JOIN unnest(c.confkey, c.conppeqop) u(num, equals) JOIN pg_attribute a ON a.attrelid = c.confrelid AND a.attnum = u.num JOIN pg_operator o ON o.oid = u.equals
		WHERE c.conrelid = child AND c.conname = arm_referrer.name AND c.contype = 'f');
BEGIN
	PERFORM shardproxy_index.grant_create(r.relowner::regrole) FROM pg_class r WHERE r.oid = child;
	PERFORM shardproxy_index.define(function || '() RETURNS trigger SECURITY DEFINER SET search_path = pg_catalog, pg_temp', format($b$
DECLARE
	shardproxy_value text;
	shardproxy_ours boolean; -- the table's owner may use the table of keys; NULL: that is gone, with the foreign key
	shardproxy_known boolean := true;
	shardproxy_here boolean; -- the shard has the parent
	shardproxy_done text; -- an assignment is cheaper than PERFORM
BEGIN
	IF num_nulls(%1$s) > 0 OR TG_OP = 'UPDATE' AND record_image_eq(ROW(%2$s), ROW(%3$s)) THEN
		RETURN NULL;
	END IF;
	shardproxy_value := ROW(%1$s)::text;
	IF current_setting('shardproxy.locked', true) <> '' THEN
		IF concat(%6$s, ',', %7$s, shardproxy_value) = ANY (current_setting('shardproxy.locked')::text[]) THEN
			RETURN NULL;
		END IF;
	END IF;
	shardproxy_ours := has_function_privilege(to_regprocedure(%4$L || '(text)'), 'EXECUTE');
	IF shardproxy_ours IS NULL OR to_regclass(%4$L) IS NULL THEN
		RETURN NULL;
	ELSIF current_setting('session_replication_role') = 'replica' OR current_setting('shardproxy.move', true) NOT IN ('', 'keys') AND coalesce(current_setting('shardproxy.telling', true), '') = '' THEN
		IF shardproxy_ours THEN
			PERFORM %4$s(shardproxy_value);
		ELSIF current_setting('session_replication_role') = 'replica' THEN
			PERFORM %4$s(shardproxy_value, true);
		END IF;
		RETURN NULL;
	ELSIF shardproxy_ours THEN
		shardproxy_here := %5$s(shardproxy_value, %6$s, %7$s);
		IF current_setting('shardproxy.telling', true) = 'keys' THEN -- others may wait for the key from now on. So the statement is undone if it waits for them
			shardproxy_done := concat(set_config('shardproxy.lock_timeout', coalesce(nullif(current_setting('shardproxy.lock_timeout', true), ''), current_setting('lock_timeout')), true),
				set_config('lock_timeout', '20', true), %4$s(shardproxy_value), CASE WHEN NOT shardproxy_here THEN
				set_config('shardproxy.told_0', concat(current_setting('shardproxy.told_0', true), '+"', replace(%9$L, '"', '""'), '"', ROW(%6$s, %7$s, true, %1$s)), true) END);
			RETURN NULL;
		ELSIF shardproxy_here THEN
			shardproxy_done := %4$s(shardproxy_value);
			RETURN NULL;
		END IF;
		PERFORM FROM %4$s p WHERE %8$s;
		shardproxy_known := FOUND;
	END IF;
	shardproxy_done := shardproxy_index.tell(%9$L, false, ARRAY[ROW(%6$s, %7$s, shardproxy_known, %1$s)::text]);
	shardproxy_done := set_config('shardproxy.wanting', '1', true);
	RETURN NULL;
END $b$, columns, concat_ws(', ', columns, shardproxy_index.field_sql('NEW', key)),
		concat_ws(', ', shardproxy_index.key_columns(child, name, keys, 'OLD'), shardproxy_index.field_sql('OLD', key)),
		table_of_keys, format('shardproxy_index.%I', keys || '/here'), tag, hash, same, 'shardproxy:want:' || keys || '/here'));
	PERFORM shardproxy_index.hand_over(ARRAY[trigger], child);
	IF NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = child AND t.tgname = trigger) THEN
		EXECUTE format('CREATE TRIGGER %I AFTER INSERT OR UPDATE ON %s FOR EACH ROW EXECUTE FUNCTION %s(%L)', trigger, child, function, keys);
		FOR child IN SELECT t.tgrelid FROM pg_trigger t WHERE t.tgfoid = (function || '()')::regprocedure LOOP
			EXECUTE format('ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER %I', child, trigger);
		END LOOP;
	END IF;
	PERFORM shardproxy_index.revoke_create();
END $arm$;

-- disarm_referrers drops the triggers of arm_referrer from a table, but those in kept, and the functions that no trigger has any more. It leaves what the role may not drop.
CREATE OR REPLACE FUNCTION shardproxy_index.disarm_referrers(child regclass, kept text[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	PERFORM shardproxy_index.drop_functions(ARRAY(SELECT p.proname::text FROM pg_proc p
		WHERE p.proname >= '!shardproxy_refer_' AND p.proname < '!shardproxy_refer`' AND p.pronamespace = 'shardproxy_index'::regnamespace AND pg_has_role(p.proowner, 'USAGE') AND p.proname <> ALL (kept)
		AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_trigger t ON t.oid = d.objid WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = p.oid AND d.classid = 'pg_trigger'::regclass
			AND t.tgparentid = 0 AND t.tgrelid IS DISTINCT FROM child)));
END $$;

-- forget_counterparts deletes the counterparts with some tags, as no foreign key has these any more. If the role may not, they only make statements reach more shards.
CREATE OR REPLACE FUNCTION shardproxy_index.forget_counterparts(keys text, tags int[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	here regclass := to_regclass(format('shardproxy_index.%I', keys || '/here'));
	move text := coalesce(current_setting('shardproxy.move', true), '');
BEGIN
	IF has_table_privilege(here::oid, 'DELETE') THEN
		PERFORM set_config('shardproxy.move', 'copy', true);
		EXECUTE format('DELETE FROM %s WHERE shardproxy_tag = ANY ($1)', here) USING tags;
		PERFORM set_config('shardproxy.move', move, true);
	END IF;
END $$;

-- unused_sql gives the condition that no row of the shard refers to a key k: by one foreign key, or by any.
CREATE OR REPLACE FUNCTION shardproxy_index.unused_sql(keys regclass, one oid DEFAULT NULL) RETURNS text LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce(string_agg(format('NOT EXISTS (SELECT FROM %s r WHERE %s)', c.conrelid::regclass,
		(SELECT string_agg(format('k.%I OPERATOR(%s.%s) r.%I', p.attname, o.oprnamespace::regnamespace, o.oprname, a.attname), ' AND ') FROM unnest(c.conkey, c.confkey, c.conpfeqop) u(num, to_num, equals)
		JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = u.num JOIN pg_attribute p ON p.attrelid = keys AND p.attnum = u.to_num JOIN pg_operator o ON o.oid = u.equals)), ' AND '), 'true')
	FROM pg_constraint c WHERE c.confrelid = keys AND c.contype = 'f' AND c.conparentid = 0 AND c.oid = coalesce(one, c.oid)
$$;

-- free_keys removes the unused ones among some keys, which other keys are about to become.
CREATE OR REPLACE FUNCTION shardproxy_index.free_keys(keys regclass, list text[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET row_security = off AS $$
DECLARE
	places tid[];
BEGIN
	EXECUTE format('SELECT array_agg(k.ctid) FROM %1$s k NATURAL JOIN unnest($1::%1$s[]) n', keys) INTO places USING list;
	IF places IS NOT NULL THEN
		EXECUTE format('DELETE FROM %s k WHERE k.ctid = ANY ($1) AND %s', keys, shardproxy_index.unused_sql(keys)) USING places;
	END IF;
END $$;

-- prune_keys deletes some of the keys to which no row of the shard refers, and reports whether there were any. session_replication_role must be replica. It looks twice:
-- a row may come to refer to a key until that is locked.
CREATE OR REPLACE FUNCTION shardproxy_index.prune_keys(keys regclass) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET row_security = off AS $$
DECLARE
	unused text := shardproxy_index.unused_sql(keys);
	places tid[];
BEGIN
	EXECUTE format('SELECT ARRAY(SELECT k.ctid FROM %s k WHERE %s LIMIT 100000 FOR UPDATE OF k SKIP LOCKED)', keys, unused) INTO places;
	EXECUTE format('DELETE FROM %s k WHERE k.ctid = ANY ($1) AND %s', keys, unused) USING places;
	RETURN places <> '{}';
END $$;

-- release_partition removes the keys and counterparts of a partition that is about to be detached. The keys of a partitioned table have the columns of its bounds.
CREATE OR REPLACE FUNCTION shardproxy_index.release_partition(keys text, part regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET row_security = off AS $$
DECLARE
	name regclass := format('shardproxy_index.%I', keys);
	here regclass := format('shardproxy_index.%I', keys || '/here');
	move text := coalesce(current_setting('shardproxy.move', true), '');
	inside text; -- the condition that key k belongs to the partition
	used boolean;
	c record;
BEGIN
	SELECT format('EXISTS (SELECT FROM (SELECT %s) p WHERE %s)', string_agg(format('k.%I::%s AS %I', a.attname, format_type(b.atttypid, b.atttypmod), b.attname), ', '),
		coalesce(pg_get_partition_constraintdef(part), 'true'))
	INTO inside FROM pg_constraint f CROSS JOIN unnest(f.conkey, f.confkey) u(num, to_num) JOIN pg_attribute a ON a.attrelid = here AND a.attnum = u.num
	JOIN pg_attribute b ON b.attrelid = f.confrelid AND b.attnum = u.to_num WHERE f.conrelid = here AND f.contype = 'f' AND f.conparentid = 0;
	EXECUTE format('LOCK TABLE %s, %s IN EXCLUSIVE MODE', here, name);
	PERFORM set_config('shardproxy.move', 'copy', true), set_config('shardproxy.locked', '', true);
	EXECUTE format('DELETE FROM %s k WHERE %s', here, inside);
	EXECUTE format('SELECT EXISTS (SELECT FROM %s k WHERE %s)', name, inside) INTO used;
	IF used THEN
		FOR c IN SELECT f.oid, f.conname, r.relname, n.nspname FROM pg_constraint f JOIN pg_class r ON r.oid = f.conrelid JOIN pg_namespace n ON n.oid = r.relnamespace
			WHERE f.confrelid = name AND f.contype = 'f' AND f.conparentid = 0 ORDER BY f.oid
		LOOP
			EXECUTE format('SELECT EXISTS (SELECT FROM %s k WHERE %s AND NOT (%s))', name, inside, shardproxy_index.unused_sql(name, c.oid)) INTO used;
			IF used THEN
				RAISE foreign_key_violation USING SCHEMA = c.nspname, TABLE = c.relname, CONSTRAINT = c.conname,
					MESSAGE = format('removing partition "%s" violates foreign key constraint "%s"', (SELECT relname FROM pg_class WHERE oid = part), c.conname);
			END IF;
		END LOOP;
		EXECUTE format('DELETE FROM %s k WHERE %s', name, inside);
	END IF;
	PERFORM set_config('shardproxy.move', move, true);
END $$
