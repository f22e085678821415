-- What each shard has for global indexes, before there is one. It can run again at any time.
--
-- A migration calls these functions for each index and foreign key, and their queries of the catalogs take much longer to plan than to run. So they are in
-- PL/pgSQL, which keeps plans, and those that the proxy calls have force_generic_plan, which also holds for what they call. A kept plan must use indexes, because the
-- catalogs grow: enable_seqscan is off in functions that read no rows of users.

CREATE SCHEMA IF NOT EXISTS shardproxy_index;
GRANT USAGE ON SCHEMA shardproxy_index TO PUBLIC;

-- unwatch removes the trigger that follows UPDATE, so that the columns which it compares can be dropped or get another type. arm makes it again.
CREATE OR REPLACE FUNCTION shardproxy_index.unwatch(entries text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	found record;
BEGIN
	FOR found IN SELECT t.tgname, t.tgrelid::regclass AS source FROM pg_trigger t
		WHERE t.tgfoid = to_regprocedure(format('shardproxy_index.%I()', entries)) AND t.tgname ~ '_update$' LOOP
		EXECUTE format('DROP TRIGGER %I ON %s', found.tgname, found.source);
	END LOOP;
END $$;

-- row_of gives the numbers of the columns by which entries of an index that is not unique tell their rows apart: the shard key and the primary key. For a unique index it gives NULL.
CREATE OR REPLACE FUNCTION shardproxy_index.row_of(index regclass, key text) RETURNS int2[] LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	RETURN (SELECT array_agg(a.attnum ORDER BY a.attnum) FROM pg_index i JOIN pg_constraint k ON k.conrelid = i.indrelid AND k.contype = 'p'
	JOIN pg_attribute a ON a.attrelid = i.indrelid AND (a.attnum = ANY (k.conkey) OR a.attname = key) WHERE i.indexrelid = index AND NOT i.indisunique);
END $$;

-- make makes a table for the entries of a unique index, and functions of its name. If the table is there, it only makes the functions anew: they have the names
-- of tables and columns, which may have changed. One is called by triggers; one changes entries, and
-- gives their table if its constraint is DEFERRABLE; one tells the entries of rows that are there: of all that the shard owns (NULL), or those of a list, whose rows it locks; one opens a cursor for the
-- entries of all rows; one is for defer. Two more are for a proxy with its proof: they change and find entries. key is the shard key, owned the condition that the shard owns a row.
CREATE OR REPLACE FUNCTION shardproxy_index.make(index regclass, entries text, definition text, key text, owned text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET standard_conforming_strings = on SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $make$
DECLARE
	i pg_index := (SELECT x FROM pg_index x WHERE x.indexrelid = index);
	source regclass := i.indrelid;
	name text := format('shardproxy_index.%I', entries);
	word text := quote_literal(entries);
	definer CONSTANT text := ' SECURITY DEFINER SET search_path = pg_catalog, pg_temp';
	columns text; -- of the table of entries
	called text;  -- their names, with operator classes where their types have another equality
	classed boolean; -- there are such operator classes
	table_owner regrole := (SELECT c.relowner FROM pg_class c WHERE c.oid = source);
	given text;   -- their values in a row of the table
	same text;    -- the condition that a row has the values of an entry: the index finds it
	equal text;   -- the condition that the entry e has these values
	teller text := 'tell'; -- the function by which triggers report entries
	locking text := '';    -- and its further arguments
	hashed text;  -- those of them that all shards hash alike: enums and some others are numbers of the server's own
	settings text := '';
	place text;
	-- The functions of an index may call others by their plain names. These are looked for in the schemas of those functions, in that of the table, and in public. Our
	-- functions have the rights of the table's owner, so a schema is left out if roles other than its owner and members of the table's owner may create something there.
	path text := (SELECT concat('pg_catalog, ', string_agg(format('%I, ', n.nspname), '' ORDER BY f.own DESC, n.nspname = 'public', n.nspname), 'pg_temp')
		FROM pg_class c, pg_namespace n, LATERAL (SELECT bool_or(p.pronamespace = n.oid) FROM pg_depend d JOIN pg_proc p ON p.oid = d.refobjid
			WHERE d.classid = 'pg_class'::regclass AND d.objid = index AND d.refclassid = 'pg_proc'::regclass) AS f(own)
		WHERE (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL) AND c.oid = source AND f.own IS NOT NULL AND (f.own OR n.oid = c.relnamespace OR n.nspname = 'public')
		AND NOT EXISTS (SELECT FROM aclexplode(n.nspacl) g WHERE g.privilege_type = 'CREATE' AND g.grantee <> n.nspowner
			AND CASE WHEN g.grantee = 0 THEN true ELSE NOT pg_has_role(g.grantee, c.relowner, 'MEMBER') END));
	plain boolean := i.indexprs IS NULL AND i.indpred IS NULL AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = index
		AND a.atttypid <> ALL ('{int2,int4,int8,text,varchar,uuid,date,timestamptz}'::regtype[])); -- columns of types that have a hash
	rest text := coalesce(' WHERE ' || pg_get_expr(i.indpred, i.indrelid), ' WHERE true');
	distinct_nulls boolean := to_jsonb(i) ->> 'indnullsnotdistinct' IS DISTINCT FROM 'true';
	late text := (SELECT CASE WHEN c.condeferred THEN 'DEFERRABLE INITIALLY DEFERRED' ELSE 'DEFERRABLE' END FROM pg_constraint c
		WHERE c.conrelid = source AND c.conindid = index AND c.contype IN ('p', 'u') AND c.condeferrable);
	row text;
	which text; -- of an index that is not unique: the text that names a row
	new_row text; -- NEW before the row is written, when it still lacks its generated columns
	keys text := (SELECT CASE WHEN a.atttypid IN ('int2'::regtype, 'int4'::regtype) THEN 'bigint' ELSE format_type(a.atttypid, a.atttypmod) END
		FROM pg_attribute a WHERE a.attrelid = source AND a.attname = key); -- the type of the shard key; an integer may grow later
BEGIN
	IF EXISTS (SELECT FROM shardproxy_index.objects_of(ARRAY[entries]) o WHERE o.owner <> table_owner AND pg_get_userbyid(o.owner) <> current_user
		AND NOT pg_has_role(o.owner, (SELECT n.nspowner FROM pg_namespace n WHERE n.nspname = 'shardproxy_index'), 'USAGE'))
	AND NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = source AND t.tgfoid = to_regprocedure(name || '()')) THEN -- else the table has just got another owner
		RAISE EXCEPTION USING ERRCODE = '42710', MESSAGE = format('%s belongs to another role than table %s', name, source), HINT = 'Drop it, or give the index another name.';
	END IF;
	PERFORM shardproxy_index.grant_create(table_owner);
	SELECT string_agg(format(', %I %s%s', v.def, coalesce(q.text_type, CASE WHEN t.typname = 'cstring' THEN 'name' ELSE format_type(a.atttypid, a.atttypmod) END), ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), '' ORDER BY a.attnum),
	       string_agg(format(', %I%s', v.def, ' ' || q.class), '' ORDER BY a.attnum), bool_or(q.class IS NOT NULL), string_agg(v.expression, ', ' ORDER BY a.attnum),
	       coalesce(string_agg(concat(v.expression, '::' || q.text_type, ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), ', ' ORDER BY a.attnum) FILTER (WHERE y.alike AND q.class IS NULL), ''),
	       string_agg(format(CASE WHEN distinct_nulls THEN '%1$s %2$s %3$s' ELSE '(%1$s %2$s %3$s OR %1$s IS NULL AND %3$s IS NULL)' END,
	           concat(v.expression, b.type, '::' || q.text_type, ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), q.equals, format('(shardproxy_given).%I%s', v.def, coalesce('::' || q.text_type, b.type))), ' AND '),
	       string_agg(format(CASE WHEN distinct_nulls THEN 'e.%1$I%2$s %3$s (shardproxy_given).%1$I%2$s'
	           ELSE '(e.%1$I%2$s %3$s (shardproxy_given).%1$I%2$s OR num_nulls(e.%1$I, (shardproxy_given).%1$I) = 2)' END, v.def, coalesce('::' || q.text_type, b.type), q.equals), ' AND '),
	       max(CASE WHEN y.worded THEN ' SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3 SET timezone = UTC SET bytea_output = hex' ELSE '' END)
	INTO columns, called, classed, given, hashed, same, equal, settings
	FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_type e ON e.oid = t.typelem AND t.typlen = -1, -- OFFSET: compute each once
	     LATERAL (SELECT concat(t.typoutput, ' ', e.typoutput), greatest(t.oid, e.oid) >= 16384 OFFSET 0) AS o(put, own),
	     LATERAL (SELECT plain OR o.put !~ '[[:<:]](enum_|reg[a-z]+|cash_)out[[:>:]]' AND NOT (o.own AND o.put ~ '[[:<:]](record|range|multirange)_out[[:>:]]'),
	              t.typcategory <> 'S' AND o.put !~ '^(int[248]out|numeric_out|uuid_out|boolout|enum_out) $' OFFSET 0) AS y(alike, worded),
	     LATERAL (SELECT pg_get_indexdef(index, a.attnum, false) OFFSET 0) AS d(expression),
	     LATERAL (SELECT d.expression, coalesce((SELECT c.attname::text FROM pg_attribute c WHERE c.attrelid = source AND c.attnum = i.indkey[a.attnum - 1] AND c.attnum > 0), pg_get_indexdef(index, a.attnum, true)) OFFSET 0) AS v(expression, def),
	     -- If the index has another equality than the type, the entries have the type of text whose equality that is. Else they have the operator class, and no hash fits it.
	     LATERAL (SELECT format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname), CASE WHEN x.other AND x.of_text THEN format_type(c.opcintype, -1) END,
	                     CASE WHEN x.other AND NOT x.of_text THEN format('%s.%I', c.opcnamespace::regnamespace, c.opcname) END
	              FROM pg_opclass c JOIN pg_amop m ON m.amopfamily = c.opcfamily
	              AND m.amoplefttype = c.opcintype AND m.amoprighttype = c.opcintype AND m.amopstrategy = 3 JOIN pg_operator o ON o.oid = m.amopopr,
	              LATERAL (SELECT shardproxy_index.other_equality(i, a), o.oprcode IN ('texteq'::regproc, 'bpchareq'::regproc) OFFSET 0) AS x(other, of_text)
	              WHERE c.oid = i.indclass[a.attnum - 1] OFFSET 0) AS q(equals, text_type, class),
	     LATERAL (WITH RECURSIVE d(type) AS (SELECT t.typbasetype UNION ALL SELECT u.typbasetype FROM d JOIN pg_type u ON u.oid = d.type WHERE u.typtype = 'd')
	              SELECT '::' || format_type((SELECT d.type FROM d JOIN pg_type u ON u.oid = d.type AND u.typtype <> 'd'), NULL) OFFSET 0) AS b(type) -- of a domain
	WHERE a.attrelid = index AND a.attnum BETWEEN 1 AND i.indnkeyatts;
	IF distinct_nulls THEN -- a row with a NULL is like no other, and has no entry
		rest := rest || format(' AND num_nulls(%s) = 0', given);
	END IF;
	IF NOT i.indisunique THEN
		which := (SELECT format('ROW(%s)::text', string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum)) FROM pg_attribute a
			WHERE a.attrelid = source AND a.attnum = ANY (shardproxy_index.row_of(index, key)));
		columns := columns || ', shardproxy_row text COLLATE "C"';
		called := called || ', shardproxy_row';
		given := given || ', ' || which;
		same := same || format(' AND %s = (shardproxy_given).shardproxy_row', which);
		equal := equal || ' AND e.shardproxy_row = (shardproxy_given).shardproxy_row';
		settings := ' SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3 SET timezone = UTC SET bytea_output = hex';
	END IF;
	IF (SELECT relkind FROM pg_class WHERE oid = to_regclass(name)) = 'i' THEN -- the table of keys "feeds" has an index "feeds_pkey", as feeds has
		EXECUTE format('ALTER INDEX %s RENAME TO %I', name, concat('/', entries));
	END IF;
	IF to_regclass(name) IS NULL THEN
		IF classed THEN -- a constraint cannot have operator classes, so the index is not DEFERRABLE either
			EXECUTE format('CREATE TABLE %s (shardproxy_place bigint NOT NULL, shardproxy_key %s%s)', name, keys, columns);
			EXECUTE format('CREATE UNIQUE INDEX ON %s (shardproxy_place%s) %s', name, called, CASE WHEN NOT distinct_nulls THEN 'NULLS NOT DISTINCT' END);
		ELSE
			EXECUTE format('CREATE TABLE %s (shardproxy_place bigint NOT NULL, shardproxy_key %s%s, %s (shardproxy_place%s) %s)', name, keys, columns,
				CASE WHEN NOT distinct_nulls THEN 'UNIQUE NULLS NOT DISTINCT' WHEN late IS NULL THEN 'PRIMARY KEY' ELSE 'UNIQUE' END, called, late);
		END IF;
		EXECUTE format('COMMENT ON TABLE %s IS %L', name, definition);
		IF NOT distinct_nulls OR late IS NOT NULL OR classed THEN
			EXECUTE format('ALTER TABLE %s REPLICA IDENTITY FULL', name);
		END IF;
	END IF;
	IF late IS NOT NULL THEN
		PERFORM shardproxy_index.define(name || '(boolean) RETURNS void' || definer, format($b$
BEGIN
	IF $1 THEN
		SET CONSTRAINTS shardproxy_index.%1$I DEFERRED;
	ELSE
		SET CONSTRAINTS shardproxy_index.%1$I IMMEDIATE;
	END IF;
END $b$, (SELECT c.conname FROM pg_constraint c WHERE c.conrelid = name::regclass AND c.contype = 'u')));
	END IF;

	place := format('hash_record_extended(ROW(%s), 8816678312871386365)', hashed);
	IF NOT plain THEN
		PERFORM set_config('search_path', path, true);
		EXECUTE format('SELECT %s FROM %s LIMIT 0', given, source); -- an SQL function that needs another search_path fails here, and not at each write
		BEGIN
			EXECUTE format('SELECT %s FROM %s LIMIT 0', place, source);
			EXECUTE format('SELECT hash_record_extended(ROW(e.*), 0) FROM (SELECT %s FROM (SELECT (NULL::%s).*) r) e', hashed, source);
		EXCEPTION WHEN undefined_function THEN -- a type without a hash, such as money: all entries are in one place
			place := '0::bigint';
		END;
		PERFORM set_config('search_path', 'pg_catalog, pg_temp', true);
	END IF;
	row := format('SELECT %s, %I, %s FROM ', place, key, given);
	new_row := '(SELECT (NEW).*)'; -- it names no column: any may be renamed or dropped
	IF EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = source AND a.attgenerated <> '' AND (a.attnum = ANY (i.indkey)
		OR EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = index AND d.refclassid = 'pg_class'::regclass AND d.refobjid = source AND d.refobjsubid = a.attnum))) THEN
		SELECT '(SELECT ' || string_agg(CASE WHEN a.attgenerated = '' THEN '' ELSE pg_get_expr(d.adbin, d.adrelid) || ' AS ' END || quote_ident(a.attname), ', ' ORDER BY a.attnum)
			|| ' FROM (SELECT (NEW).*) AS n)'
		INTO new_row FROM pg_attribute a LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
		WHERE a.attrelid = source AND a.attnum > 0 AND NOT a.attisdropped;
	END IF;

	PERFORM shardproxy_index.define(name || '(text[], text[]) RETURNS text SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off' || definer, format($b$
DECLARE
	shardproxy_removed bigint;
BEGIN
	IF $1 IS NULL THEN
		TRUNCATE %1$s;
		RETURN NULL;
	END IF;
	IF $1 <> '{}' THEN
		DELETE FROM %1$s WHERE ctid = ANY (ARRAY(SELECT e.at
			FROM (SELECT c::%1$s AS entry, row_number() OVER (PARTITION BY c) AS n FROM unnest($1) c) gone,
			LATERAL (SELECT shardproxy_entry.ctid AS at, row_number() OVER (ORDER BY shardproxy_entry.ctid) AS n FROM %1$s shardproxy_entry
				WHERE shardproxy_entry.shardproxy_place = (gone.entry).shardproxy_place AND shardproxy_entry *= gone.entry) e
			WHERE e.n = gone.n));
		GET DIAGNOSTICS shardproxy_removed = ROW_COUNT;
		IF shardproxy_removed < cardinality($1) AND current_setting('transaction_isolation') !~ '^read' AND obj_description(%1$L::regclass, 'pg_class') !~ '^being filled' THEN
			RAISE serialization_failure USING MESSAGE = 'could not serialize access: the entry of a row is newer than the snapshot of its shard', HINT = 'Run the transaction again.';
		END IF;
	END IF;
	INSERT INTO %1$s SELECT (c.entry).* FROM (SELECT u::%1$s AS entry FROM unnest($2) u OFFSET 0) c ORDER BY (c.entry).shardproxy_place; -- OFFSET: read each once
	RETURN %2$L;
END $b$, name, CASE WHEN late IS NOT NULL THEN entries END));

	IF late IS NULL THEN
		PERFORM shardproxy_index.make_sweep(entries, source, format('ONLY %s%s AND %s AND %I IS NOT DISTINCT FROM shardproxy_given.shardproxy_key', source, rest, same, key),
			equal, ' SET search_path = ' || path || settings);
		-- An entry without a row would fail a new CHECK of a domain.
		IF NOT EXISTS (SELECT FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_type e ON e.oid = t.typelem
			WHERE a.attrelid = name::regclass AND a.attnum > 0 AND t.oid >= 16384 AND (t.typtype NOT IN ('b', 'e') OR e.typtype NOT IN ('b', 'e'))) THEN
			teller := 'tell_held';
			locking := format(', array_agg(%s), TG_RELID', shardproxy_index.entry_lock(entries, 'shardproxy_entry'));
		END IF;
	END IF;
	PERFORM shardproxy_index.define(format('%s(text[], text[], bytea%s) RETURNS text', name, CASE WHEN late IS NULL THEN ', boolean' END) || definer, format($b$
BEGIN
	PERFORM shardproxy.demand_proof($3, %2$L, array_to_string($1, '', '?'), array_to_string($2, '', '?'));
	RETURN %1$s($1, $2);
END $b$, name, 'change ' || entries));

	-- The sub-query hides how long the array is. For a long one PostgreSQL would scan a table without statistics.
	PERFORM shardproxy_index.define(name || '(text, bytea) RETURNS TABLE (place bigint, key text, key_is_null boolean) STABLE' || definer, format($b$
BEGIN
	PERFORM shardproxy.demand_proof($2, %2$L, $1, '');
	IF starts_with($1, '{') THEN
		RETURN QUERY SELECT e.shardproxy_place, concat(e.shardproxy_key), e.shardproxy_key IS NULL FROM %1$s e WHERE e.shardproxy_place = ANY ((SELECT $1::int8[])::int8[]);
	ELSE
		RETURN QUERY SELECT e.shardproxy_place, concat(e.shardproxy_key), e.shardproxy_key IS NULL FROM %1$s e WHERE e.shardproxy_place = $1::int8;
	END IF;
END $b$, name, 'find ' || entries));

	PERFORM shardproxy_index.define(format('%s() RETURNS trigger SECURITY DEFINER SET search_path = %s%s', name, path, settings), format($b$
#variable_conflict use_column
DECLARE
	shardproxy_given %1$s;
	shardproxy_met text;
BEGIN
	IF TG_WHEN = 'BEFORE' THEN
		SELECT shardproxy_entry.* INTO shardproxy_given FROM (%3$s %5$s AS r%4$s) AS shardproxy_entry;
		IF FOUND THEN
			shardproxy_met := coalesce((SELECT CASE WHEN %7$s OR strpos(current_setting('shardproxy.meeting'), format(' %%s ', shardproxy_given.shardproxy_place)) > 0 THEN 'row' ELSE 'copy' END FROM %6$s), 'none');
			IF shardproxy_met <> 'row' THEN
				PERFORM shardproxy_index.tell(concat('shardproxy:', shardproxy_met, ':', %2$s), false, ARRAY[shardproxy_given::text]);
			END IF;
			IF shardproxy_met = 'copy' THEN
				RETURN NULL;
			END IF;
		END IF;
		RETURN NEW;
	END IF;
	IF current_setting('shardproxy.move', true) NOT IN ('', 'keys') THEN
		RETURN NULL;
	END IF;
	IF TG_OP = 'TRUNCATE' THEN
		PERFORM %1$s(NULL::text[], NULL::text[]);
	ELSIF TG_LEVEL = 'ROW' THEN
		IF TG_OP <> 'INSERT' THEN
			PERFORM shardproxy_index.%8$s(%2$s, true, array_agg(shardproxy_entry::text)%9$s) FROM (%3$s (SELECT (OLD).*) AS r%4$s) AS shardproxy_entry(shardproxy_place, shardproxy_key);
		END IF;
		IF TG_OP <> 'DELETE' THEN
			PERFORM shardproxy_index.%8$s(%2$s, false, array_agg(shardproxy_entry::text)%9$s) FROM (%3$s (SELECT (NEW).*) AS r%4$s) AS shardproxy_entry(shardproxy_place, shardproxy_key);
		END IF;
	ELSIF TG_OP = 'INSERT' THEN
		PERFORM shardproxy_index.%8$s(%2$s, false, array_agg(shardproxy_entry::text)%9$s) FROM (%3$s came%4$s) AS shardproxy_entry(shardproxy_place, shardproxy_key);
	ELSE
		PERFORM shardproxy_index.%8$s(%2$s, true, array_agg(shardproxy_entry::text)%9$s) FROM (%3$s gone%4$s) AS shardproxy_entry(shardproxy_place, shardproxy_key);
	END IF;
	RETURN NULL;
END $b$, name, word, row, rest, new_row, 'ONLY ' || source || rest || ' AND ' || same, owned, teller, locking));
	-- While key ranges move, ON CONFLICT could take the copy of a row that counts on another shard for a row. This trigger leaves the new row out instead, and tells its
	-- entry. It also tells those of new rows that meet nothing. It is the last one BEFORE INSERT, as others may change the row. The setting has the indexes in which the
	-- statement looks for rows.
	IF late IS NULL AND i.indisunique THEN -- else ON CONFLICT does not look there
		EXECUTE format('CREATE OR REPLACE TRIGGER "~shardproxy_%s_meet" BEFORE INSERT ON %s FOR EACH ROW WHEN (strpos(current_setting(''shardproxy.meeting'', true), %L) > 0) EXECUTE FUNCTION %s()',
			left(md5(entries), 8), source, format('"%s"', replace(entries, '"', '""')), name);
	END IF;

	PERFORM shardproxy_index.define(format('%s(text[]) RETURNS void SET search_path = %s SET row_security = off%s', name, path, settings), format($b$
#variable_conflict use_column
BEGIN
	IF $1 IS NULL THEN
		PERFORM shardproxy_index.tell(%2$s, false, array_agg(shardproxy_entry::text)) FROM (%3$s %4$s AND %5$s) AS shardproxy_entry;
	ELSE
		PERFORM shardproxy_index.tell(%2$s, false, array_agg(shardproxy_entry::text))
		FROM (%3$s (SELECT shardproxy_given FROM unnest($1::%1$s[]) shardproxy_given) shardproxy_list, %4$s AND %6$s FOR SHARE) AS shardproxy_entry;
	END IF;
END $b$, name, word, row, 'ONLY ' || source || rest, owned, same));

	PERFORM shardproxy_index.define(format('%s(refcursor) RETURNS void SET search_path = %s SET row_security = off', name, path), format($b$
#variable_conflict use_column
BEGIN
	OPEN $1 NO SCROLL FOR SELECT shardproxy_entry::text FROM (%s %s AND %s) AS shardproxy_entry;
END $b$, row, 'ONLY ' || source || rest, owned));
	PERFORM shardproxy_index.hand_over(ARRAY[entries], source);
END $make$;

-- arm makes the triggers that tell changes of entries. All who write must know of the index by then.
CREATE OR REPLACE FUNCTION shardproxy_index.arm(index regclass, entries text, key text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $arm$
DECLARE
	i pg_index := (SELECT x FROM pg_index x WHERE x.indexrelid = index);
	source regclass := i.indrelid;
	name text := format('shardproxy_index.%I', entries);
	trigger text := 'shardproxy_' || left(md5(entries), 8);
	of_row int2[] := CASE WHEN NOT i.indisunique THEN shardproxy_index.row_of(index, key) END;
	was text; -- the columns that decide about an entry, of OLD
	now text; -- and of NEW
	-- A statement on a partitioned table fires no triggers FOR EACH STATEMENT of its partitions, and those of a table with children get the rows of these, too.
	part boolean := EXISTS (SELECT FROM pg_inherits WHERE source IN (inhrelid, inhparent));
BEGIN
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_insert AFTER INSERT ON %s %s EXECUTE FUNCTION %s()', trigger, source, CASE WHEN part THEN 'FOR EACH ROW' ELSE 'REFERENCING NEW TABLE AS came FOR EACH STATEMENT' END, name);
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_delete AFTER DELETE ON %s %s EXECUTE FUNCTION %s()', trigger, source, CASE WHEN part THEN 'FOR EACH ROW' ELSE 'REFERENCING OLD TABLE AS gone FOR EACH STATEMENT' END, name);
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_truncate AFTER TRUNCATE ON %s FOR EACH STATEMENT EXECUTE FUNCTION %s()', trigger, source, name);
	SELECT string_agg(format('OLD.%I', a.attname), ', '), string_agg(format('NEW.%I', a.attname), ', ') INTO was, now FROM pg_attribute a
	WHERE a.attrelid = source AND a.attnum > 0 AND NOT a.attisdropped AND (a.attname = key OR a.attnum = ANY (i.indkey) OR a.attnum = ANY (of_row)
		OR EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = index AND d.refclassid = 'pg_class'::regclass AND d.refobjid = source AND d.refobjsubid = a.attnum));
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_update AFTER UPDATE ON %s FOR EACH ROW WHEN (record_image_ne(ROW(%s), ROW(%s))) EXECUTE FUNCTION %s()',
		trigger, source, was, now, name);
END $arm$;

-- defer does SET CONSTRAINTS … DEFERRED or IMMEDIATE for the entries of DEFERRABLE constraints. It does so by the rights of their owner, so that the error
-- names the value: the proxy decides whether the client sees it. Some tables may be gone: they were dropped, or a savepoint has taken them back.
CREATE OR REPLACE FUNCTION shardproxy_index.defer(tables text[], deferred boolean) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	name text;
BEGIN
	FOREACH name IN ARRAY tables LOOP
		name := format('shardproxy_index.%I', name);
		IF to_regprocedure(name || '(boolean)') IS NOT NULL THEN
			EXECUTE format('SELECT %s(%L::boolean)', name, deferred);
		END IF;
	END LOOP;
END $$;

-- add adds those of some entries whose values no row has, and gives their number. It is for DEFERRABLE constraints, which ON CONFLICT cannot use.
CREATE OR REPLACE FUNCTION shardproxy_index.add(entries text, list text[]) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	added bigint := 0;
	entry text;
BEGIN
	SET CONSTRAINTS ALL IMMEDIATE;
	FOREACH entry IN ARRAY list LOOP
		BEGIN
			EXECUTE pg_catalog.format('INSERT INTO shardproxy_index.%1$I SELECT ($1::shardproxy_index.%1$I).*', entries) USING entry;
			added := added OPERATOR(pg_catalog.+) 1;
		EXCEPTION WHEN unique_violation THEN NULL;
		END;
	END LOOP;
	RETURN added;
END $$;

-- remove removes what make has made.
CREATE OR REPLACE FUNCTION shardproxy_index.remove(entries text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	PERFORM shardproxy_index.drop_functions(ARRAY[entries]);
	IF (SELECT relkind FROM pg_class WHERE oid = to_regclass(format('shardproxy_index.%I', entries))) <> 'i' THEN -- else it is the index of a table of keys: see make
		EXECUTE format('DROP TABLE shardproxy_index.%I', entries);
	END IF;
	PERFORM shardproxy_index.revoke_create();
END $$
