-- How a shard tells the proxy what a statement has changed. It can run again at any time.

-- tell keeps entries that have come or are gone for the proxy, as text: a sign, the name of their table, and one entry after another, such as
-- +"users_email_key"(8123,7,a@x)(-91,9,b@x). It is in settings, which a rollback takes back as it does rows. A setting of some 4 kB is followed by
-- the next one, as each addition copies it; later ones are longer, so that there are not too many.
--
-- A client can write these settings, too. So each addition gets a seal in a second setting: the role that tells, the size, and a hash that needs the key of that role.
CREATE OR REPLACE FUNCTION shardproxy_index.tell(entries text, gone boolean, list text[]) RETURNS void LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	most CONSTANT int := 20000; -- entries that are added together
	part text := replace(current_setting('shardproxy.telling', true), 'keys', '0');
	head text := concat(CASE WHEN gone THEN '-' ELSE '+' END, '"', replace(entries, '"', '""'), '"');
	have text;
	added text;
	bytes bytea;
	key bytea;
BEGIN
	IF part IS NULL OR part = '' THEN
		RAISE EXCEPTION USING ERRCODE = '55000', SCHEMA = 'shardproxy_index', CONSTRAINT = 'shardproxy_untold',
			MESSAGE = 'this statement changes unique values that other shards have to know of',
			HINT = 'Write through a proxy, and not within a function.';
	END IF;
	SELECT k.key || timestamptz_send(now()) || int4send(pg_backend_pid()) INTO key FROM shardproxy.role_key k;
	FOR n IN 1 .. cardinality(list) BY most LOOP
		have := current_setting('shardproxy.told_' || part, true);
		IF part = '0' OR octet_length(have) > 4096 + 64 * part::int THEN -- part 0 has only hints: see tell_held
			part := set_config('shardproxy.telling', (part::int + 1)::text, true);
			have := NULL;
		END IF;
		added := head || array_to_string(list[n : n + most - 1], '');
		bytes := convert_to(added, getdatabaseencoding());
		added := set_config('shardproxy.told_' || part, concat(have, added), true);
		added := set_config('shardproxy.seals_' || part, concat(CASE WHEN have <> '' THEN current_setting('shardproxy.seals_' || part, true) END,
			quote_ident(current_user)::regrole::oid, ':', length(bytes), ':', encode(substr(sha256(key || sha256(bytes)), 1, 16), 'hex'), ' '), true);
	END LOOP;
END $$;

-- check_seals fails unless each addition to a part of what was told has a true seal, names one table, and comes from a role that may speak for this table: its owner or
-- the service user. The owner of a table that refers to keys may want some. Other events need no right: the proxy follows them with the rights of the client.
CREATE OR REPLACE FUNCTION shardproxy_index.check_seals(told text, seals text, secret bytea) RETURNS void LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	quoted CONSTANT text := '"(?:[^"]|"")*"';
	encoding name := getdatabaseencoding();
	bytes bytea := convert_to(told, encoding);
	at int := 1;
	seal text;
	role oid;
	added bytea;
	head text;
	known text; -- the role and the head that have passed last
	key bytea;
	ours text;
BEGIN
	FOREACH seal IN ARRAY coalesce(string_to_array(rtrim(seals), ' '), '{}') LOOP
		role := split_part(seal, ':', 1);
		added := substr(bytes, at, split_part(seal, ':', 2)::int);
		told := convert_from(added, encoding);
		EXIT WHEN told !~ ('^[+-]' || quoted || '(?:[(](?:[^")]|"[^"]*")*[)])*$');
		IF starts_with(concat(role, told), known || '(') IS NOT TRUE THEN
			head := substring(left(told, 1000) FROM '^(.' || quoted || ')[(]');
			ours := regexp_replace(substr(head, 2), '^"shardproxy:(want|gone|was|now|copy|none|held):', '"');
			IF starts_with(head, '+"shardproxy:want:') THEN -- who may want a key may want its counterpart
				ours := regexp_replace(ours, '/here"$', '"');
			END IF;
			EXIT WHEN head IS NULL;
			IF NOT (starts_with(ours, '"shardproxy:') AND ours = substr(head, 2) OR pg_has_role(role, current_user, 'USAGE')) THEN
				PERFORM FROM pg_class c WHERE c.oid = to_regclass('shardproxy_index.' || ours) AND CASE WHEN pg_has_role(role, c.relowner, 'USAGE') THEN true
					WHEN starts_with(head, '+"shardproxy:want:') THEN has_table_privilege(role, c.oid, 'REFERENCES')
						OR EXISTS (SELECT FROM pg_constraint f JOIN pg_class r ON r.oid = f.conrelid WHERE f.confrelid = c.oid AND pg_has_role(role, r.relowner, 'USAGE')) END;
				EXIT WHEN NOT FOUND;
			END IF;
			known := concat(role, head);
			key := sha256(secret || sha256(convert_to(pg_get_userbyid(role)::text, encoding))) || timestamptz_send(now()) || int4send(pg_backend_pid());
		END IF;
		EXIT WHEN (sha256(substr(sha256(key || sha256(added)), 1, 16)) = sha256(decode(split_part(seal, ':', 3), 'hex'))) IS NOT TRUE;
		at := at + length(added);
	END LOOP;
	IF at <= length(bytes) THEN
		RAISE EXCEPTION USING ERRCODE = '42501', MESSAGE = 'permission denied: only the triggers of shardproxy tell changes of unique values and keys';
	END IF;
END $$;

-- told gives the first parts of what was told since the setting shardproxy.telling became '1'. more says that another part follows; after the
-- last one, nothing is kept any more.
DROP FUNCTION IF EXISTS shardproxy_index.told();
CREATE FUNCTION shardproxy_index.told(OUT told text, OUT more boolean) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	last int := current_setting('shardproxy.telling')::int;
	part int := concat('0', current_setting('shardproxy.heard', true))::int;
	list text[];
	size int := 0;
BEGIN
	LOOP
		part := part + 1;
		told := current_setting('shardproxy.told_' || part, true);
		IF told <> '' THEN
			PERFORM shardproxy_index.check_seals(told, current_setting('shardproxy.seals_' || part, true), s.value) FROM shardproxy.secret s WHERE s.required;
			list := array_append(list, told);
			size := size + octet_length(told);
			told := set_config('shardproxy.told_' || part, '', true);
		END IF;
		more := part < last;
		EXIT WHEN NOT more OR size > 65536;
	END LOOP;
	told := array_to_string(list, '');
	PERFORM set_config('shardproxy.heard', CASE WHEN more THEN part::text ELSE '' END, true);
	IF NOT more THEN
		PERFORM set_config('shardproxy.telling', '', true);
	END IF;
END $$;

DROP FUNCTION IF EXISTS shardproxy_index.prove_told(text), shardproxy_index.report_changes(boolean, boolean, text, text, bytea), shardproxy.decide_ahead(text, text[], bytea)
