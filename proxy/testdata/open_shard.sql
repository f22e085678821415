-- Schema shardproxy_index as shards have it that were installed before they had a secret. Tests upgrade it; never change it.
CREATE SCHEMA IF NOT EXISTS shardproxy_index;
GRANT USAGE, CREATE ON SCHEMA shardproxy_index TO PUBLIC; -- who makes a table makes its entries
CREATE OR REPLACE FUNCTION shardproxy_index.tell(entries text, gone boolean, list text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	most CONSTANT int := 20000; -- entries that are added together
	part text := pg_catalog.current_setting('shardproxy.telling', true);
	head text := pg_catalog.concat(CASE WHEN gone THEN '-' ELSE '+' END, '"', pg_catalog.replace(entries, '"', '""'), '"');
	have text;
BEGIN
	IF list IS NULL THEN
		RETURN;
	END IF;
	IF part IS NULL OR part OPERATOR(pg_catalog.=) '' THEN
		RAISE EXCEPTION USING ERRCODE = '55000', SCHEMA = 'shardproxy_index', CONSTRAINT = 'shardproxy_untold',
			MESSAGE = 'this statement changes unique values that other shards have to know of',
			HINT = 'Write through a proxy, and not within a function.';
	END IF;
	FOR n IN 1 .. pg_catalog.cardinality(list) BY most LOOP
		have := pg_catalog.current_setting(pg_catalog.concat('shardproxy.told_', part), true);
		IF pg_catalog.octet_length(have) OPERATOR(pg_catalog.>) (4096 OPERATOR(pg_catalog.+) 64 OPERATOR(pg_catalog.*) part::int) THEN
			part := (part::int OPERATOR(pg_catalog.+) 1)::text;
			have := NULL;
			PERFORM pg_catalog.set_config('shardproxy.telling', part, true);
		END IF;
		PERFORM pg_catalog.set_config(pg_catalog.concat('shardproxy.told_', part),
			pg_catalog.concat(have, head, pg_catalog.array_to_string(list[n : n OPERATOR(pg_catalog.+) most OPERATOR(pg_catalog.-) 1], '')), true);
	END LOOP;
END $$;
DROP FUNCTION IF EXISTS shardproxy_index.told();
CREATE FUNCTION shardproxy_index.told(OUT told text, OUT more boolean) LANGUAGE plpgsql AS $$
DECLARE
	last int := pg_catalog.current_setting('shardproxy.telling')::int;
	part int := pg_catalog.concat('0', pg_catalog.current_setting('shardproxy.heard', true))::int;
	name text;
	list text[];
	size int := 0;
BEGIN
	LOOP
		part := part OPERATOR(pg_catalog.+) 1;
		name := pg_catalog.concat('shardproxy.told_', part);
		told := pg_catalog.current_setting(name, true);
		IF told OPERATOR(pg_catalog.<>) '' THEN
			list := pg_catalog.array_append(list, told);
			size := size OPERATOR(pg_catalog.+) pg_catalog.octet_length(told);
			PERFORM pg_catalog.set_config(name, '', true);
		END IF;
		more := part OPERATOR(pg_catalog.<) last;
		EXIT WHEN NOT more OR size OPERATOR(pg_catalog.>) 65536;
	END LOOP;
	told := pg_catalog.array_to_string(list, '');
	PERFORM pg_catalog.set_config('shardproxy.heard', CASE WHEN more THEN part::text ELSE '' END, true);
	IF NOT more THEN
		PERFORM pg_catalog.set_config('shardproxy.telling', '', true);
	END IF;
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.unwatch(entries text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	found record;
BEGIN
	FOR found IN SELECT t.tgname, t.tgrelid::regclass AS source FROM pg_trigger t
		WHERE t.tgfoid = to_regprocedure(format('shardproxy_index.%I()', entries)) AND t.tgname LIKE '%\_update' LOOP
		EXECUTE format('DROP TRIGGER %I ON %s', found.tgname, found.source);
	END LOOP;
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.row_of(index regclass, key text) RETURNS int2[] LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT array_agg(a.attnum ORDER BY a.attnum) FROM pg_index i JOIN pg_constraint k ON k.conrelid = i.indrelid AND k.contype = 'p'
	JOIN pg_attribute a ON a.attrelid = i.indrelid AND (a.attnum = ANY (k.conkey) OR a.attname = key) WHERE i.indexrelid = index AND NOT i.indisunique
$$;
CREATE OR REPLACE FUNCTION shardproxy_index.make(index regclass, entries text, definition text, key text, owned text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning SET check_function_bodies = off AS $make$
DECLARE
	i pg_index := (SELECT x FROM pg_index x WHERE x.indexrelid = index);
	source regclass := i.indrelid;
	name text := format('shardproxy_index.%I', entries);
	word text := quote_literal(entries);
	columns text; -- of the table of entries
	called text;
	given text;   -- their values in a row of the table
	same text;    -- the condition that a row has the values of an entry: the index finds it
	hashed text;  -- those of them that all shards hash alike: enums and some others are numbers of the server's own
	settings text := '';
	place text;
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
		WHERE c.conindid = index AND c.contype IN ('p', 'u') AND c.condeferrable);
	row text;
	which text; -- of an index that is not unique: the text that names a row
	new_row text; -- NEW before the row is written, when it still lacks its generated columns
	keys text := (SELECT CASE WHEN a.atttypid IN ('int2'::regtype, 'int4'::regtype) THEN 'bigint' ELSE format_type(a.atttypid, a.atttypmod) END
		FROM pg_attribute a WHERE a.attrelid = source AND a.attname = key); -- the type of the shard key; an integer may grow later
BEGIN
	SELECT string_agg(format(', %I %s%s', v.def, CASE WHEN t.typname = 'cstring' THEN 'name' ELSE format_type(a.atttypid, a.atttypmod) END, CASE WHEN a.attcollation <> 0 THEN ' COLLATE ' || a.attcollation::regcollation END), '' ORDER BY a.attnum),
	       string_agg(format(', %I', v.def), '' ORDER BY a.attnum), string_agg(v.expression, ', ' ORDER BY a.attnum),
	       coalesce(string_agg(v.expression || CASE WHEN a.attcollation <> 0 THEN ' COLLATE ' || a.attcollation::regcollation ELSE '' END, ', ' ORDER BY a.attnum) FILTER (WHERE y.alike), ''),
	       string_agg(format(CASE WHEN distinct_nulls THEN '%1$s %2$s %3$s' ELSE '(%1$s %2$s %3$s OR %1$s IS NULL AND %3$s IS NULL)' END,
	           concat(v.expression, b.type, ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), q.equals, format('(shardproxy_given).%I%s', v.def, b.type)), ' AND '),
	       max(CASE WHEN y.worded THEN ' SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3' ELSE '' END)
	INTO columns, called, given, hashed, same, settings
	FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_type e ON e.oid = t.typelem AND t.typlen = -1,
	     LATERAL (SELECT concat(t.typoutput, ' ', e.typoutput), greatest(t.oid, e.oid) >= 16384) AS o(put, own),
	     LATERAL (SELECT o.put !~ '\m(enum_|reg[a-z]+|cash_)out\M' AND NOT (o.own AND o.put ~ '\m(record|range|multirange)_out\M'),
	              t.typcategory <> 'S' AND o.put !~ '^(int[248]out|numeric_out|uuid_out|boolout|enum_out) $') AS y(alike, worded),
	     LATERAL (SELECT pg_get_indexdef(index, a.attnum, false)) AS d(expression),
	     LATERAL (SELECT d.expression, coalesce((SELECT c.attname::text FROM pg_attribute c WHERE c.attrelid = source AND c.attnum = i.indkey[a.attnum - 1] AND c.attnum > 0), pg_get_indexdef(index, a.attnum, true))) AS v(expression, def),
	     LATERAL (SELECT format('OPERATOR(%I.%s)', o.oprnamespace::regnamespace, o.oprname) FROM pg_opclass c JOIN pg_amop m ON m.amopfamily = c.opcfamily
	              AND m.amoplefttype = c.opcintype AND m.amoprighttype = c.opcintype AND m.amopstrategy = 3 JOIN pg_operator o ON o.oid = m.amopopr
	              WHERE c.oid = i.indclass[a.attnum - 1]) AS q(equals),
	     LATERAL (WITH RECURSIVE d(type) AS (SELECT t.typbasetype UNION ALL SELECT u.typbasetype FROM d JOIN pg_type u ON u.oid = d.type WHERE u.typtype = 'd')
	              SELECT '::' || format_type((SELECT d.type FROM d JOIN pg_type u ON u.oid = d.type AND u.typtype <> 'd'), NULL)) AS b(type) -- of a domain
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
		settings := ' SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3 SET timezone = UTC SET bytea_output = hex';
	END IF;
	IF (SELECT relkind FROM pg_class WHERE oid = to_regclass(name)) = 'i' THEN -- the table of keys "feeds" has an index "feeds_pkey", as feeds has
		EXECUTE format('ALTER INDEX %s RENAME TO %I', name, concat('/', entries));
	END IF;
	IF to_regclass(name) IS NULL THEN
		EXECUTE format('CREATE TABLE %s (shardproxy_place bigint NOT NULL, shardproxy_key %s%s, %s (shardproxy_place%s) %s)', name, keys, columns,
			CASE WHEN NOT distinct_nulls THEN 'UNIQUE NULLS NOT DISTINCT' WHEN late IS NULL THEN 'PRIMARY KEY' ELSE 'UNIQUE' END, called, late);
		EXECUTE format('COMMENT ON TABLE %s IS %L', name, definition);
		IF NOT distinct_nulls OR late IS NOT NULL THEN
			EXECUTE format('ALTER TABLE %s REPLICA IDENTITY FULL', name);
		END IF;
		EXECUTE format('GRANT SELECT (shardproxy_place, shardproxy_key) ON %s TO PUBLIC', name);
	END IF;
	IF late IS NOT NULL THEN
		EXECUTE format($f$CREATE OR REPLACE FUNCTION %1$s(boolean) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $b$
BEGIN
	IF $1 THEN
		SET CONSTRAINTS shardproxy_index.%2$I DEFERRED;
	ELSE
		SET CONSTRAINTS shardproxy_index.%2$I IMMEDIATE;
	END IF;
END $b$$f$, name, (SELECT c.conname FROM pg_constraint c WHERE c.conrelid = name::regclass AND c.contype = 'u'));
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
	EXECUTE format($f$CREATE OR REPLACE FUNCTION %1$s(text[], text[]) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $b$
BEGIN
	IF $1 IS NULL THEN
		TRUNCATE %1$s;
		RETURN NULL;
	END IF;
	IF $1 <> '{}' THEN
		DELETE FROM %1$s WHERE ctid IN (SELECT e.at
			FROM (SELECT c::%1$s AS entry, row_number() OVER (PARTITION BY c) AS n FROM unnest($1) c) gone,
			LATERAL (SELECT shardproxy_entry.ctid AS at, row_number() OVER (ORDER BY shardproxy_entry.ctid) AS n FROM %1$s shardproxy_entry
				WHERE shardproxy_entry.shardproxy_place = (gone.entry).shardproxy_place AND shardproxy_entry *= gone.entry) e
			WHERE e.n = gone.n);
	END IF;
	INSERT INTO %1$s SELECT (c.entry).* FROM (SELECT u::%1$s AS entry FROM unnest($2) u OFFSET 0) c ORDER BY (c.entry).shardproxy_place; -- OFFSET: read each once
	RETURN %2$L;
END $b$$f$, name, CASE WHEN late IS NOT NULL THEN entries END);
	EXECUTE format($f$CREATE OR REPLACE FUNCTION %1$s() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = %9$s%5$s AS $b$
#variable_conflict use_column
DECLARE
	shardproxy_given %1$s;
	shardproxy_met text;
BEGIN
	IF TG_WHEN = 'BEFORE' THEN
		SELECT shardproxy_entry.* INTO shardproxy_given FROM (%3$s %6$s AS r%4$s) AS shardproxy_entry;
		IF FOUND THEN
			shardproxy_met := coalesce((SELECT CASE WHEN %8$s OR strpos(current_setting('shardproxy.meeting'), format(' %%s ', shardproxy_given.shardproxy_place)) > 0 THEN 'row' ELSE 'copy' END FROM %7$s), 'none');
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
			PERFORM shardproxy_index.tell(%2$s, true, array_agg(shardproxy_entry::text)) FROM (%3$s (SELECT (OLD).*) AS r%4$s) AS shardproxy_entry;
		END IF;
		IF TG_OP <> 'DELETE' THEN
			PERFORM shardproxy_index.tell(%2$s, false, array_agg(shardproxy_entry::text)) FROM (%3$s (SELECT (NEW).*) AS r%4$s) AS shardproxy_entry;
		END IF;
	ELSIF TG_OP = 'INSERT' THEN
		PERFORM shardproxy_index.tell(%2$s, false, array_agg(shardproxy_entry::text)) FROM (%3$s came%4$s) AS shardproxy_entry;
	ELSE
		PERFORM shardproxy_index.tell(%2$s, true, array_agg(shardproxy_entry::text)) FROM (%3$s gone%4$s) AS shardproxy_entry;
	END IF;
	RETURN NULL;
END $b$$f$, name, word, row, rest, settings, new_row, 'ONLY ' || source || rest || ' AND ' || same, owned, path);
	IF late IS NULL AND i.indisunique THEN -- else ON CONFLICT does not look there
		EXECUTE format('CREATE OR REPLACE TRIGGER "~shardproxy_%s_meet" BEFORE INSERT ON %s FOR EACH ROW WHEN (strpos(current_setting(''shardproxy.meeting'', true), %L) > 0) EXECUTE FUNCTION %s()',
			left(md5(entries), 8), source, format('"%s"', replace(entries, '"', '""')), name);
	END IF;
	EXECUTE format($f$CREATE OR REPLACE FUNCTION %1$s(text[]) RETURNS void LANGUAGE plpgsql SET search_path = %8$s SET row_security = off%5$s AS $b$
#variable_conflict use_column
BEGIN
	IF $1 IS NULL THEN
		PERFORM shardproxy_index.tell(%2$s, false, array_agg(shardproxy_entry::text)) FROM (%3$s %4$s AND %6$s) AS shardproxy_entry;
	ELSE
		PERFORM shardproxy_index.tell(%2$s, false, array_agg(shardproxy_entry::text))
		FROM (%3$s (SELECT shardproxy_given FROM unnest($1::%1$s[]) shardproxy_given) shardproxy_list, %4$s AND %7$s FOR SHARE) AS shardproxy_entry;
	END IF;
END $b$$f$, name, word, row, 'ONLY ' || source || rest, settings, owned, same, path);
	EXECUTE format($f$CREATE OR REPLACE FUNCTION %1$s(refcursor) RETURNS void LANGUAGE plpgsql SET search_path = %5$s SET row_security = off AS $b$
#variable_conflict use_column
BEGIN
	OPEN $1 NO SCROLL FOR SELECT shardproxy_entry::text FROM (%2$s %3$s AND %4$s) AS shardproxy_entry;
END $b$$f$, name, row, 'ONLY ' || source || rest, owned, path);
END $make$;
CREATE OR REPLACE FUNCTION shardproxy_index.arm(index regclass, entries text, key text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $arm$
DECLARE
	i pg_index := (SELECT x FROM pg_index x WHERE x.indexrelid = index);
	source regclass := i.indrelid;
	name text := format('shardproxy_index.%I', entries);
	trigger text := 'shardproxy_' || left(md5(entries), 8);
	given text; -- the columns that decide about an entry
	owner name := (SELECT pg_get_userbyid(c.relowner) FROM pg_class c WHERE c.oid = source);
	part boolean := EXISTS (SELECT FROM pg_inherits WHERE source IN (inhrelid, inhparent));
	another boolean := owner <> current_user OR owner <> (SELECT pg_get_userbyid(c.relowner) FROM pg_class c WHERE c.oid = name::regclass);
	object text;
BEGIN
	FOREACH object IN ARRAY ARRAY[format('TABLE %s', name), format('FUNCTION %s()', name), format('FUNCTION %s(text[])', name), format('FUNCTION %s(text[], text[])', name),
		format('FUNCTION %s(refcursor)', name)] || CASE WHEN NOT i.indimmediate THEN ARRAY[format('FUNCTION %s(boolean)', name)] END LOOP
		IF another THEN
			EXECUTE format('ALTER %s OWNER TO %I', object, owner); -- who may drop the table may drop its entries
		END IF;
		IF object LIKE 'FUNCTION%' AND (SELECT p.proacl IS NOT NULL FROM pg_proc p WHERE p.oid = substr(object, 10)::regprocedure) THEN -- ALTER DEFAULT PRIVILEGES
			EXECUTE format('GRANT EXECUTE ON %s TO PUBLIC', object);
		END IF;
	END LOOP;
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_insert AFTER INSERT ON %s %s EXECUTE FUNCTION %s()', trigger, source, CASE WHEN part THEN 'FOR EACH ROW' ELSE 'REFERENCING NEW TABLE AS came FOR EACH STATEMENT' END, name);
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_delete AFTER DELETE ON %s %s EXECUTE FUNCTION %s()', trigger, source, CASE WHEN part THEN 'FOR EACH ROW' ELSE 'REFERENCING OLD TABLE AS gone FOR EACH STATEMENT' END, name);
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_truncate AFTER TRUNCATE ON %s FOR EACH STATEMENT EXECUTE FUNCTION %s()', trigger, source, name);
	SELECT string_agg(format('%%1$s.%I', a.attname), ', ') INTO given FROM pg_attribute a
	WHERE a.attrelid = source AND a.attnum > 0 AND NOT a.attisdropped AND (a.attname = key OR a.attnum = ANY (i.indkey) OR a.attnum = ANY (shardproxy_index.row_of(index, key))
		OR EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = index AND d.refclassid = 'pg_class'::regclass AND d.refobjid = source AND d.refobjsubid = a.attnum));
	EXECUTE format('CREATE OR REPLACE TRIGGER %s_update AFTER UPDATE ON %s FOR EACH ROW WHEN (record_image_ne(ROW(%s), ROW(%s))) EXECUTE FUNCTION %s()',
		trigger, source, format(given, 'OLD'), format(given, 'NEW'), name);
END $arm$;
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
CREATE OR REPLACE FUNCTION shardproxy_index.remove(entries text) RETURNS void LANGUAGE plpgsql SET client_min_messages = warning AS $$
DECLARE
	name text := pg_catalog.format('shardproxy_index.%I', entries);
BEGIN
	EXECUTE pg_catalog.format('DROP FUNCTION IF EXISTS %s() CASCADE', name);
	EXECUTE pg_catalog.format('DROP FUNCTION IF EXISTS %1$s(text[], text[]), %1$s(text[]), %1$s(refcursor), %1$s(boolean)', name);
	EXECUTE pg_catalog.format('DROP TABLE IF EXISTS %s', name);
END $$;
;
CREATE OR REPLACE FUNCTION shardproxy_index.given() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	query text := format('SELECT ROW(0, %1$s, md5(ROW(%2$s)::text))::text WHERE %1$s IS NOT NULL', TG_ARGV[0], TG_ARGV[1]);
	entry text;
	was text;
BEGIN
	IF current_setting('shardproxy.telling', true) <> '' THEN
		EXECUTE query INTO entry USING NEW;
		IF TG_OP = 'UPDATE' THEN
			EXECUTE query INTO was USING OLD;
		END IF;
		IF entry <> coalesce(was, '') THEN
			PERFORM shardproxy_index.tell(concat('shardproxy:given:', TG_NAME, TG_TABLE_SCHEMA, '.', TG_TABLE_NAME), false, ARRAY[entry]);
		END IF;
	END IF;
	RETURN NULL;
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.holder(source text, drawn text, columns text, owned text, list text[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	held text;
BEGIN
	EXECUTE pg_catalog.format('SELECT pg_catalog.concat_ws('', '', %3$s) FROM ONLY %1$s WHERE %2$I OPERATOR(pg_catalog.=) ANY (%5$L)
		AND ROW(0, %2$I, pg_catalog.md5(ROW(%3$s)::text))::text OPERATOR(pg_catalog.=) ANY ($1) AND %4$s LIMIT 1',
		source, drawn, columns, owned, ARRAY(SELECT pg_catalog.split_part(e, ',', 2) FROM pg_catalog.unnest(list) e)) INTO held USING list;
	RETURN held;
EXCEPTION WHEN insufficient_privilege THEN
	RETURN NULL;
END $$;
;
CREATE OR REPLACE FUNCTION shardproxy_index.keys_of(child regclass, name name, key text, owned text, owned_key text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $keys_of$
DECLARE
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = child AND x.conname = name AND x.contype = 'f');
	parent regclass := c.confrelid;
	names name[];
	columns text;
	typed text;
	same text; -- the condition that k is the key of row p
	keytype text;
	keys text;
	here text;
BEGIN
	SELECT array_agg(a.attname ORDER BY u.at), string_agg(format('%I', a.attname), ', ' ORDER BY u.at),
	       string_agg(format('%I %s%s', a.attname, CASE WHEN a.atttypid IN ('int2'::regtype, 'int4'::regtype) THEN 'bigint' ELSE format_type(a.atttypid, -1) END, ' COLLATE ' || nullif(a.attcollation, 0)::regcollation), ', ' ORDER BY u.at),
	       string_agg(format('k.%1$I OPERATOR(%2$I.%3$s) p.%1$I', a.attname, o.oprnamespace::regnamespace, o.oprname), ' AND ' ORDER BY u.at)
	INTO names, columns, typed, same
	FROM unnest(c.confkey, c.conppeqop) WITH ORDINALITY u(num, equals, at) JOIN pg_attribute a ON a.attrelid = parent AND a.attnum = u.num JOIN pg_operator o ON o.oid = u.equals;
	SELECT left(h.relname, -5) INTO keys FROM pg_constraint f JOIN pg_class h ON h.oid = f.conrelid
	WHERE f.contype = 'f' AND f.conparentid = 0 AND f.confrelid = parent AND h.relnamespace = 'shardproxy_index'::regnamespace AND f.confkey @> c.confkey AND f.confkey <@ c.confkey
	AND NOT EXISTS (SELECT FROM unnest(names) n WHERE n NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = h.oid)); -- a column of the parent may have another name since
	IF FOUND THEN
		RETURN keys;
	END IF;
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
	EXECUTE format('GRANT SELECT, REFERENCES ON shardproxy_index.%I TO PUBLIC', keys);
	EXECUTE format('DROP FUNCTION IF EXISTS shardproxy_index.%I(text[]), shardproxy_index.%I(text[], text[])', here, keys); -- of a table that was dropped
	EXECUTE format($f$CREATE FUNCTION shardproxy_index.%1$I(gone text[], came text[]) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $b$
BEGIN
	INSERT INTO shardproxy_index.%1$I SELECT k.* FROM unnest(CASE gone WHEN '{}' THEN came ELSE gone END::shardproxy_index.%1$I[]) k
	WHERE NOT EXISTS (SELECT FROM shardproxy_index.%1$I p WHERE %2$s) ORDER BY k ON CONFLICT DO NOTHING;
	IF gone = '{}' THEN
		RETURN;
	END IF;
	PERFORM set_config('shardproxy.move', 'keys', true); -- the fence lets pass what ON DELETE and ON UPDATE do to copies of rows of other shards, unless spare_copy keeps them from it
	IF came = '{}' THEN
		PERFORM set_config('search_path', current_setting('shardproxy.path', true), true); -- for the triggers of users that fire for these
		DELETE FROM shardproxy_index.%1$I p USING pg_catalog.unnest(gone::shardproxy_index.%1$I[]) k WHERE %2$s;
	ELSE
		PERFORM set_config('search_path', current_setting('shardproxy.path', true), true);
		UPDATE shardproxy_index.%1$I p SET (%3$s) = ROW(%4$s) FROM pg_catalog.unnest(gone::shardproxy_index.%1$I[]) WITH ORDINALITY k, pg_catalog.unnest(came::shardproxy_index.%1$I[]) WITH ORDINALITY n
		WHERE k.ordinality OPERATOR(pg_catalog.=) n.ordinality AND %2$s;
	END IF;
	PERFORM pg_catalog.set_config('shardproxy.move', '', true);
END $b$$f$, keys, same, columns, (SELECT string_agg(format('n.%I', n), ', ') FROM unnest(names) n));
	EXECUTE format('CREATE TRIGGER shardproxy_delete AFTER DELETE ON shardproxy_index.%I REFERENCING OLD TABLE AS gone FOR EACH STATEMENT EXECUTE FUNCTION shardproxy_index.lose_keys()', here);
	EXECUTE format('CREATE TRIGGER shardproxy_update AFTER UPDATE ON shardproxy_index.%I FOR EACH ROW WHEN (record_image_ne(ROW(%s), ROW(%s))) EXECUTE FUNCTION shardproxy_index.lose_keys()', here,
		(SELECT string_agg(format('OLD.%I', n), ', ') FROM unnest(names) n), (SELECT string_agg(format('NEW.%I', n), ', ') FROM unnest(names) n));
	EXECUTE format('CREATE TRIGGER shardproxy_truncate AFTER TRUNCATE ON shardproxy_index.%I FOR EACH STATEMENT EXECUTE FUNCTION shardproxy_index.lose_keys()', here);
	PERFORM shardproxy_index.find_keys(keys, key, owned, owned_key);
	EXECUTE format('GRANT EXECUTE ON FUNCTION shardproxy_index.%I(text[]), shardproxy_index.%I(text[], text[]) TO PUBLIC', here, keys);
	PERFORM shardproxy_index.own_keys(keys, parent);
	RETURN keys;
END $keys_of$;
CREATE OR REPLACE FUNCTION shardproxy_index.find_keys(keys text, key text, owned text, owned_key text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $find_keys$
DECLARE
	here text := concat(keys, '/here');
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = format('shardproxy_index.%I', here)::regclass AND x.contype = 'f' AND x.conparentid = 0);
	same text := (SELECT string_agg(format('k.%1$I OPERATOR(%2$I.%3$s) p.%1$I', a.attname, o.oprnamespace::regnamespace, o.oprname), ' AND ') -- k is the key of row p
		FROM unnest(c.conkey, c.conppeqop) u(num, equals) JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = u.num JOIN pg_operator o ON o.oid = u.equals);
BEGIN
	EXECUTE format($f$CREATE OR REPLACE FUNCTION shardproxy_index.%1$I(text[]) RETURNS SETOF text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off AS $b$
BEGIN
	EXECUTE (SELECT format('INSERT INTO shardproxy_index.%%I SELECT %%s, p.%%I FROM unnest($1::shardproxy_index.%%I[]) k JOIN %%s p ON %%s WHERE %%s FOR KEY SHARE OF p ON CONFLICT DO NOTHING',
		%1$L, string_agg(format('k.%%I', a.attname), ', ' ORDER BY a.attnum), %2$L, %3$L, f.confrelid::regclass,
		string_agg(format('k.%%I OPERATOR(%%I.%%s) p.%%I', a.attname, o.oprnamespace::regnamespace, o.oprname, b.attname), ' AND '), %4$L) -- the parent may have another name by now
		FROM pg_constraint f, unnest(f.conkey, f.confkey, f.conppeqop) u(num, to_num, equals) JOIN pg_attribute a ON a.attnum = u.num JOIN pg_attribute b ON b.attnum = u.to_num JOIN pg_operator o ON o.oid = u.equals
		WHERE f.conrelid = %5$L::regclass AND f.contype = 'f' AND f.conparentid = 0 AND a.attrelid = f.conrelid AND b.attrelid = f.confrelid GROUP BY f.confrelid) USING $1;
	RETURN QUERY SELECT k::text FROM unnest($1::shardproxy_index.%3$I[]) k JOIN shardproxy_index.%1$I p ON %6$s WHERE %7$s FOR KEY SHARE OF p;
END $b$$f$, here, key, keys, owned, format('shardproxy_index.%I', here), same, owned_key);
	EXECUTE format('CREATE OR REPLACE TRIGGER %1$I AFTER UPDATE OF %2$I ON %3$s FOR EACH ROW WHEN (OLD.%2$I IS DISTINCT FROM NEW.%2$I) EXECUTE FUNCTION shardproxy_index.follow_key(%4$L, %2$L)',
		concat('shardproxy_', left(md5(keys), 8)), key, c.confrelid::regclass, here);
END $find_keys$;
CREATE OR REPLACE FUNCTION shardproxy_index.own_keys(keys text, parent regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	owner name := (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = parent);
	here text := concat(keys, '/here');
	object text;
BEGIN
	IF owner <> (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = format('shardproxy_index.%I', keys)::regclass) THEN
		FOREACH object IN ARRAY ARRAY[format('TABLE shardproxy_index.%I', keys), format('TABLE shardproxy_index.%I', here),
			format('FUNCTION shardproxy_index.%I(text[])', here), format('FUNCTION shardproxy_index.%I(text[], text[])', keys)] LOOP
			EXECUTE format('ALTER %s OWNER TO %I', object, owner);
		END LOOP;
	END IF;
END $$;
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
CREATE OR REPLACE FUNCTION shardproxy_index.lose_keys() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	keys text := left(TG_TABLE_NAME, -5);
	columns text := (SELECT string_agg(format('$1.%I', attname), ', ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = format('shardproxy_index.%I', keys)::regclass AND attnum > 0 AND NOT attisdropped);
	was text;
	now text;
	list text[];
BEGIN
	IF current_setting('shardproxy.move', true) NOT IN ('', 'keys') THEN
		RETURN NULL;
	END IF;
	CASE TG_OP
	WHEN 'DELETE' THEN
		EXECUTE format('SELECT array_agg(ROW(%s)::text) FROM gone', replace(columns, '$1.', 'gone.')) INTO list;
		PERFORM shardproxy_index.tell(concat('shardproxy:gone:', keys), true, list);
	WHEN 'UPDATE' THEN
		EXECUTE format('SELECT ROW(%s)::text', columns) INTO was USING OLD;
		EXECUTE format('SELECT ROW(%s)::text', columns) INTO now USING NEW;
		PERFORM shardproxy_index.tell(concat('shardproxy:was:', keys), true, ARRAY[was]);
		PERFORM shardproxy_index.tell(concat('shardproxy:now:', keys), true, ARRAY[now]);
	ELSE -- TRUNCATE, which runs on all shards. The proxy has named the table of keys in it, but not if a function truncates.
		EXECUTE format('SELECT ARRAY(SELECT ''x'' FROM shardproxy_index.%I LIMIT 1)', keys) INTO list;
		IF list <> '{}' THEN
			EXECUTE format('TRUNCATE shardproxy_index.%I CASCADE', keys);
		END IF;
	END CASE;
	RETURN NULL;
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.missing_sql(c pg_constraint, keys regclass, rows text) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN -- PL/pgSQL keeps the plan, which takes much longer to make than to run
	RETURN (SELECT format('SELECT array_agg(DISTINCT ROW(%1$s)::text) FROM %2$s r WHERE num_nulls(%1$s) = 0 AND NOT EXISTS (SELECT FROM %3$s k WHERE %4$s)',
		string_agg(format('r.%I', a.attname), ', ' ORDER BY k.attnum), rows, keys, string_agg(format('k.%I OPERATOR(%I.%s) r.%I', k.attname, o.oprnamespace::regnamespace, o.oprname, a.attname), ' AND '))
	FROM unnest(c.conkey, c.confkey, c.conpfeqop) u(num, to_num, equals) JOIN pg_attribute a ON a.attrelid = c.conrelid AND a.attnum = u.num
	JOIN pg_attribute p ON p.attrelid = c.confrelid AND p.attnum = u.to_num JOIN pg_attribute k ON k.attrelid = keys AND k.attname = p.attname
	JOIN pg_operator o ON o.oid = u.equals);
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.late(c pg_constraint) RETURNS boolean LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
	SELECT coalesce((SELECT (e ->> 1)::boolean FROM json_array_elements(concat('[', rtrim(current_setting('shardproxy.constraints', true), ','), ']')::json) WITH ORDINALITY s(e, at)
		WHERE (c.condeferred OR obj_description(c.oid, 'pg_constraint') = 'DEFERRABLE') AND e ->> 0 IN ('*', c.conname) ORDER BY at DESC LIMIT 1), c.condeferred)
$$;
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
CREATE OR REPLACE FUNCTION shardproxy_index.refer() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	c pg_constraint;
	name text;
	waiting text := coalesce(current_setting('shardproxy.waiting', true), '');
	missing text[];
BEGIN
	FOR c IN SELECT x.* FROM pg_constraint x JOIN pg_class k ON k.oid = x.confrelid AND k.relnamespace = 'shardproxy_index'::regnamespace
		WHERE x.conrelid = ANY (TG_RELID || ARRAY(SELECT relid::oid FROM pg_partition_tree(TG_RELID))) AND x.contype = 'f' AND (x.conrelid = TG_RELID OR x.conparentid = 0) LOOP
		name := format('%s.%I', c.connamespace::regnamespace, c.conname);
		IF TG_WHEN = 'AFTER' THEN
			EXECUTE shardproxy_index.missing_sql(c, c.confrelid, 'came') INTO missing;
			IF missing IS NOT NULL THEN
				PERFORM shardproxy_index.tell(concat('shardproxy:want:', (SELECT relname FROM pg_class WHERE oid = c.confrelid)), false, missing);
				PERFORM set_config('shardproxy.wanting', '1', true);
			END IF;
		ELSIF strpos(concat(', ', waiting, ', '), concat(', ', name, ', ')) = 0 AND NOT shardproxy_index.late(c) THEN
			EXECUTE format('SET CONSTRAINTS %s DEFERRED', name);
			waiting := concat_ws(', ', nullif(waiting, ''), name);
		END IF;
	END LOOP;
	PERFORM set_config('shardproxy.waiting', waiting, true);
	RETURN NULL;
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.check_keys(brought boolean) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	waiting text := current_setting('shardproxy.waiting', true);
BEGIN
	IF brought THEN
		PERFORM set_config('shardproxy.wanting', '', true);
	ELSIF current_setting('shardproxy.wanting', true) <> '' THEN
		RETURN;
	END IF;
	IF waiting <> '' THEN
		PERFORM set_config('shardproxy.waiting', '', true);
		EXECUTE format('SET CONSTRAINTS %s IMMEDIATE', waiting);
	END IF;
END $$;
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
CREATE OR REPLACE FUNCTION shardproxy_index.arm_keys(child regclass) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
	telling text := 'FOR EACH STATEMENT WHEN (pg_catalog.current_setting(''shardproxy.telling'', true) OPERATOR(pg_catalog.<>) '''') EXECUTE FUNCTION shardproxy_index.refer()';
	t regclass;
	c pg_constraint;
	mark text;
BEGIN
	FOREACH t IN ARRAY coalesce((SELECT array_agg(relid ORDER BY level) FROM pg_partition_tree(pg_partition_root(child))), ARRAY[child]) LOOP
		IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t AND tgname = 'shardproxy_refer_insert') THEN
			EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_refer BEFORE INSERT OR UPDATE ON %s %s', t, telling);
			EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_refer_insert AFTER INSERT ON %s REFERENCING NEW TABLE AS came %s', t, telling);
			EXECUTE format('CREATE OR REPLACE TRIGGER shardproxy_refer_update AFTER UPDATE ON %s REFERENCING NEW TABLE AS came %s', t, telling);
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
CREATE OR REPLACE FUNCTION shardproxy_index.bind_key(child regclass, name name, keys text, loose boolean, whole regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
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
	PERFORM shardproxy_index.arm_keys(whole);
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.bind_key(child regclass, name name, keys text, loose boolean) RETURNS void LANGUAGE sql AS 'SELECT shardproxy_index.bind_key(child, name, keys, loose, child)';
CREATE OR REPLACE FUNCTION shardproxy_index.foreign_sql(of regclass) RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home pg_constraint;
BEGIN
	SELECT x.* INTO home FROM pg_constraint x WHERE x.conrelid = of AND x.contype = 'f' AND obj_description(x.oid, 'pg_constraint') = 'shardproxy: its rows live with those to which they refer';
	IF NOT FOUND THEN
		RETURN (SELECT substring(pg_get_triggerdef(t.oid) FROM ' WHEN (\(.*\)) EXECUTE FUNCTION ') FROM pg_trigger t
			WHERE t.tgrelid = of AND t.tgname IN ('shardproxy_owner_delete', 'shardproxy_owner_parts_delete'));
	END IF;
	RETURN format('(SELECT %s FROM (SELECT old.%I AS k) AS shardproxy_row JOIN %s AS old ON old.%I OPERATOR(pg_catalog.=) shardproxy_row.k)', shardproxy_index.foreign_sql(home.confrelid),
		(SELECT attname FROM pg_attribute WHERE attrelid = of AND attnum = home.conkey[1]), home.confrelid::regclass, (SELECT attname FROM pg_attribute WHERE attrelid = home.confrelid AND attnum = home.confkey[1]));
END $$;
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
CREATE OR REPLACE FUNCTION shardproxy_index.spare_copy() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	seen text := current_setting('shardproxy.copies_of', true);
	table_mark text := concat(TG_RELID::oid, ' ');
	condition text;
	is_copy boolean;
BEGIN
	IF starts_with(seen, table_mark) THEN
		condition := substr(seen, length(table_mark) + 1);
	ELSE
		condition := coalesce(shardproxy_index.foreign_sql(TG_RELID), '');
		PERFORM set_config('shardproxy.copies_of', table_mark || condition, true);
	END IF;
	IF condition <> '' THEN
		EXECUTE format('SELECT %s FROM (SELECT ($1).*) AS old', condition) INTO is_copy USING OLD;
	END IF;
	IF is_copy THEN
		IF TG_OP = 'DELETE' THEN
			PERFORM shardproxy_index.unrefer(TG_RELID, OLD.ctid, condition);
		END IF;
		RETURN NULL;
	ELSIF TG_OP = 'DELETE' THEN
		RETURN OLD;
	END IF;
	RETURN NEW;
END $$;
CREATE OR REPLACE FUNCTION shardproxy_index.free_key(child regclass, name name, parent regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
	c pg_constraint := (SELECT x FROM pg_constraint x WHERE x.conrelid = child AND x.conname = name);
	definition text := regexp_replace(pg_get_constraintdef(c.oid), '( DEFERRABLE| NOT VALID).*$', '');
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
CREATE OR REPLACE FUNCTION shardproxy_index.drop_keys(keys text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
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
	EXECUTE format('DROP FUNCTION IF EXISTS shardproxy_index.%I(text[]), shardproxy_index.%I(text[], text[])', here, keys);
	EXECUTE format('DROP TABLE IF EXISTS shardproxy_index.%I, shardproxy_index.%I CASCADE', here, keys);
END $$;
;
CREATE OR REPLACE FUNCTION shardproxy_index.refuse_copies() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	home pg_constraint;
	key name;
	value text;
BEGIN
	SELECT x.* INTO home FROM pg_constraint x WHERE x.conrelid = TG_RELID AND x.contype = 'f' AND obj_description(x.oid, 'pg_constraint') = 'shardproxy: its rows live with those to which they refer';
	IF NOT FOUND OR current_setting('shardproxy.move', true) <> '' THEN
		RETURN NULL;
	END IF;
	key := (SELECT attname FROM pg_attribute WHERE attrelid = TG_RELID AND attnum = home.conkey[1]);
	BEGIN
		EXECUTE format('SELECT old.%1$I::text FROM (SELECT DISTINCT w.%1$I FROM written w) AS old WHERE %2$s LIMIT 1', key, coalesce(shardproxy_index.foreign_sql(TG_RELID), 'false')) INTO value;
	EXCEPTION WHEN insufficient_privilege THEN NULL; -- the role may not read the parent. With other rights, this would run a condition that any owner of a table can write
	END;
	IF value IS NULL THEN
		RETURN NULL;
	ELSIF TG_OP = 'INSERT' THEN
		RAISE EXCEPTION USING ERRCODE = '23503', SCHEMA = TG_TABLE_SCHEMA, TABLE = TG_TABLE_NAME, CONSTRAINT = home.conname,
			MESSAGE = format('insert or update on table "%s" violates foreign key constraint "%s"', TG_TABLE_NAME, home.conname),
			DETAIL = format('Key (%s)=(%s) is not present in table "%s".', key, value, (SELECT relname FROM pg_class WHERE oid = home.confrelid));
	END IF;
	RAISE EXCEPTION USING ERRCODE = '23514', SCHEMA = 'shardproxy', TABLE = 'fence', CONSTRAINT = 'shardproxy_owner',
		MESSAGE = format('this shard does not own the row with which a row of %I.%I lives', TG_TABLE_SCHEMA, TG_TABLE_NAME),
		HINT = 'Key ranges are moving, and the row is a copy. Its owner is on another shard.';
END $$
;
