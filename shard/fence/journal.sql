-- The journal of schema changes that shards apply one by one (docs/decisions/0067-wide-transactions-borrow-connections.md). It can run again at any time.

-- Only the first shard has entries. body is JSON: see replay.Entry. A failover may lose an entry, and its number is then given again: the stamp tells the two apart.
CREATE TABLE IF NOT EXISTS shardproxy.journal (number bigint PRIMARY KEY, stamp bigint NOT NULL, body bytea NOT NULL);

-- applied is the last entry that this shard has, and stamp is its stamp, or 0. On the first shard, definitions counts all schema changes in waves, also the atomic ones.
CREATE TABLE IF NOT EXISTS shardproxy.journal_position ("only" boolean PRIMARY KEY DEFAULT true CHECK ("only"), applied bigint NOT NULL DEFAULT 0,
	stamp bigint NOT NULL DEFAULT 0, definitions bigint NOT NULL DEFAULT 0);
INSERT INTO shardproxy.journal_position SELECT WHERE NOT EXISTS (SELECT FROM shardproxy.journal_position);

-- Only the row of the first shard counts. progress is JSON: see replay.Progress.
CREATE TABLE IF NOT EXISTS shardproxy.journal_rollout ("only" boolean PRIMARY KEY DEFAULT true CHECK ("only"),
	paused boolean NOT NULL DEFAULT false, retries bigint NOT NULL DEFAULT 0, progress bytea NOT NULL DEFAULT '{}');
INSERT INTO shardproxy.journal_rollout SELECT WHERE NOT EXISTS (SELECT FROM shardproxy.journal_rollout);

CREATE OR REPLACE FUNCTION shardproxy.journal_applied(OUT applied bigint, OUT stamp bigint) LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT applied, stamp FROM shardproxy.journal_position
$$;

-- journal_advance is called by the transaction that applies an entry, so that each is applied once and in order. body, in hexadecimal digits, is for the first shard.
CREATE OR REPLACE FUNCTION shardproxy.journal_advance(entry bigint, its_stamp bigint, body text, proof bytea) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	PERFORM shardproxy.demand_proof(proof, 'advance journal', concat(entry, ' ', its_stamp, ' ', (SELECT shard FROM shardproxy.fence)), body);
	UPDATE shardproxy.journal_position SET applied = entry, stamp = its_stamp WHERE applied = entry - 1;
	IF NOT FOUND THEN
		RAISE serialization_failure USING MESSAGE = 'another change of the schema has come first', HINT = 'Run the transaction again.';
	END IF;
	INSERT INTO shardproxy.journal SELECT entry, its_stamp, decode($3, 'hex') WHERE $3 <> '';
END $$;

CREATE OR REPLACE FUNCTION shardproxy.journal_definitions() RETURNS bigint LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT definitions FROM shardproxy.journal_position
$$;

-- journal_turn waits until no other transaction commits in waves, and returns definitions as these have left it.
CREATE OR REPLACE FUNCTION shardproxy.journal_turn(defines boolean, proof bytea) RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	SELECT shardproxy.demand_proof(proof, 'take turn', defines::text, '');
	UPDATE shardproxy.journal_position SET definitions = definitions + defines::int RETURNING definitions - defines::int
$$;

GRANT EXECUTE ON FUNCTION shardproxy.journal_definitions, shardproxy.journal_turn, shardproxy.journal_applied, shardproxy.journal_advance TO PUBLIC
