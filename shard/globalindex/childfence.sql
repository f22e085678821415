-- refuse_copies is the fence for the rows of a table that live with others. It refuses a statement that has written rows whose parent is only a copy on this shard.
-- A new row gets the error of its foreign key, as it would if there were no copy; the proxy then looks for the parent again.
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
		EXECUTE format('SELECT old.%1$I::text FROM (SELECT DISTINCT w.%1$I FROM written w) AS old WHERE %2$s LIMIT 1', key, coalesce(shardproxy_index.foreign_sql(TG_RELID::regclass), 'false')) INTO value;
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
