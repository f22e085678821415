-- What a shard needs to tell a statement that rows have left or arrived meanwhile (docs/decisions/0062-a-statement-follows-rows-that-change-their-shard.md).
-- It can run again at any time. A tag stands for a table.

-- relocations has the last transactions that have taken rows of a table to or from this shard. Each deletes the rows of its predecessors.
CREATE TABLE IF NOT EXISTS shardproxy.relocations (tag int4, xid xid8, replaced xid8[] NOT NULL, PRIMARY KEY (tag, xid));

-- record_relocation adds the current transaction. It waits for no other one.
CREATE OR REPLACE FUNCTION shardproxy.record_relocation(tags text, proof bytea) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	own xid8 := pg_current_xact_id();
	one int4;
	gone xid8[];
BEGIN
	PERFORM shardproxy.demand_proof(proof, 'record relocation', tags, '');
	FOREACH one IN ARRAY tags::int4[] LOOP
		CONTINUE WHEN EXISTS (SELECT FROM shardproxy.relocations WHERE tag = one AND xid = own);
		PERFORM pg_advisory_xact_lock(hashtextextended(own::xid::text, one));
		BEGIN
			WITH deleted AS (DELETE FROM shardproxy.relocations WHERE tag = one
				AND xid = ANY (ARRAY(SELECT xid FROM shardproxy.relocations WHERE tag = one FOR UPDATE SKIP LOCKED)) RETURNING xid)
			SELECT ARRAY(SELECT xid FROM deleted) INTO gone;
		EXCEPTION WHEN serialization_failure THEN -- above READ COMMITTED: a later transaction has deleted them
			gone := '{}';
		END;
		INSERT INTO shardproxy.relocations VALUES (one, own, gone);
	END LOOP;
END $$;

-- relocation_state returns a text that changes whenever another transaction with such a record commits. It is empty if there has never been one. The function first
-- waits for those that are prepared, because they may be committed on other shards. Above READ COMMITTED, PostgreSQL itself refuses to lock a row that has left.
CREATE OR REPLACE FUNCTION shardproxy.relocation_state(tags int4[]) RETURNS text LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
	IF current_setting('transaction_isolation') NOT LIKE 'read %' THEN
		RETURN '';
	END IF;
	PERFORM FROM pg_prepared_xact() p, unnest(tags) t, hashtextextended(p.transaction::text, t) k
	WHERE concat(pg_advisory_lock_shared(k), pg_advisory_unlock_shared(k)) IS NULL;
	RETURN (SELECT coalesce(string_agg(x::text, ',' ORDER BY x), '') FROM shardproxy.relocations r,
		unnest(CASE WHEN r.xid = pg_current_xact_id_if_assigned() THEN r.replaced ELSE ARRAY[r.xid] END) x WHERE r.tag = ANY (tags));
END $$;

GRANT EXECUTE ON FUNCTION shardproxy.record_relocation, shardproxy.relocation_state TO PUBLIC
