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

-- refuse_changed ends a statement whose row has changed since the condition was checked.
CREATE OR REPLACE FUNCTION shardproxy_index.refuse_changed() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RAISE EXCEPTION USING ERRCODE = '40001', MESSAGE = 'could not serialize access: a concurrent update has made the row refer to another row',
		HINT = 'Run the transaction again.';
END $$
