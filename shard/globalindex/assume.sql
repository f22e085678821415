-- What a shard needs to check that it has all rows of a statement (router.Try). It can run again at any time.

-- assume tells the proxy whether the condition holds. INFO reaches the proxy whatever client_min_messages says, and the proxy does not pass it on.
CREATE OR REPLACE FUNCTION shardproxy_index.assume(holds boolean) RETURNS boolean LANGUAGE plpgsql PARALLEL RESTRICTED AS $$
BEGIN
	IF holds THEN
		RAISE INFO USING ERRCODE = 'SPT01', MESSAGE = 'this shard has all rows of the statement';
	ELSE
		RAISE INFO USING ERRCODE = 'SPT00', MESSAGE = 'this shard may lack rows of the statement';
	END IF;
	RETURN holds;
END $$;

-- has_row reports whether a table has a row with a value. It is false for a role that may not see all such rows: so a statement needs no right for it.
CREATE OR REPLACE FUNCTION shardproxy_index.has_row(schema name, relation name, field text, value anyelement) RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	has boolean := false;
BEGIN
	PERFORM FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid WHERE n.nspname = schema AND c.relname = relation AND a.attname = field
		AND NOT c.relrowsecurity AND has_schema_privilege(n.oid, 'USAGE') AND has_column_privilege(a.attrelid, a.attnum, 'SELECT');
	IF FOUND THEN
		EXECUTE format('SELECT EXISTS (SELECT FROM %I.%I WHERE %I = $1)', schema, relation, field) INTO has USING value;
	END IF;
	RETURN has;
END $$;

-- refuse_changed ends a statement whose row has changed since the condition was checked.
CREATE OR REPLACE FUNCTION shardproxy_index.refuse_changed() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RAISE EXCEPTION USING ERRCODE = '40001', MESSAGE = 'could not serialize access: a concurrent update has made the row refer to another row',
		HINT = 'Run the transaction again.';
END $$
