-- What each shard has for unique indexes that need no entries: see topology.Drawn.

-- given tells a value that a statement has given. Its arguments are SQL for the drawn column of row $1, and for all columns of the index.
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

-- holder gives the values of a row that the shard owns and that is in a list of what given has told, or NULL. It has the rights of its caller, and the search_path too, which
-- the functions of policies may need. Under row level security it gives '' for the values: PostgreSQL leaves them out of its error.
CREATE OR REPLACE FUNCTION shardproxy_index.holder(source text, drawn text, columns text, owned text, list text[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	held text;
BEGIN
	EXECUTE pg_catalog.format('SELECT pg_catalog.concat_ws('', '', %3$s) FROM ONLY %1$s WHERE %2$I OPERATOR(pg_catalog.=) ANY (%5$L)
		AND ROW(0, %2$I, pg_catalog.md5(ROW(%3$s)::text))::text OPERATOR(pg_catalog.=) ANY ($1) AND %4$s LIMIT 1',
		source, drawn, columns, owned, ARRAY(SELECT pg_catalog.split_part(e, ',', 2) FROM pg_catalog.unnest(list) e)) INTO held USING list;
	RETURN CASE WHEN held IS NOT NULL AND pg_catalog.row_security_active(source) THEN '' ELSE held END;
EXCEPTION WHEN insufficient_privilege THEN
	RETURN NULL;
END $$;
