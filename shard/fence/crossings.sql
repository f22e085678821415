-- What a shard needs so that readers see a crossing, a transaction with rows on several shards, whole or not at all
-- (docs/decisions/0061-reads-take-a-cut.md). It can run again at any time.
--
-- The advisory locks have the first key 1936750713, and as the second key:
--   0       each crossing holds it shared, from before it is counted until it ends
--   1       guards the sequences
--   others  the door: readers hold it shared, and new crossings wait. Its key changes twice a second, so a reader that hangs loses it

-- Sequences serve as registers that every snapshot sees. crossings counts the crossings that have begun to commit. crossed_N has the highest transaction id
-- of those with one other shard, of group N. crossed_32 has that of all others.
CREATE SEQUENCE IF NOT EXISTS shardproxy.crossings;
GRANT SELECT ON shardproxy.crossings TO PUBLIC;
DO $$ BEGIN
	FOR n IN 0..32 LOOP
		EXECUTE pg_catalog.format('CREATE SEQUENCE IF NOT EXISTS shardproxy.crossed_%s', n);
	END LOOP;
END $$;

CREATE OR REPLACE FUNCTION shardproxy.door() RETURNS int LANGUAGE sql AS $$
	SELECT (2 OPERATOR(pg_catalog.+) ((pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) OPERATOR(pg_catalog.*) 2)::pg_catalog.int8 OPERATOR(pg_catalog.%) 1000000))::pg_catalog.int4
$$;

-- last_crossed reads crossed_N. An id from the future has come with the dump of another server, and counts as none.
CREATE OR REPLACE FUNCTION shardproxy.last_crossed(register regclass) RETURNS xid8 LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	last xid8 := coalesce(pg_sequence_last_value(register), 0)::text::xid8;
BEGIN
	PERFORM pg_xact_status(last);
	RETURN last;
EXCEPTION WHEN invalid_parameter_value THEN
	RETURN '0';
END $$;

-- pass_door waits a short time for the readers that take a cut. They notice a crossing that has not waited.
CREATE OR REPLACE FUNCTION shardproxy.pass_door() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
DECLARE
	door int := shardproxy.door();
	passed boolean;
BEGIN
	passed := concat(pg_advisory_lock(1936750713, door), pg_advisory_unlock(1936750713, door)) IS NOT NULL;
EXCEPTION WHEN lock_not_available THEN
	RETURN;
END $$;

-- count_crossing is called on each shard of a crossing, before any of them commits. It returns true. If the proxy hangs from now on, the server ends the transaction.
CREATE OR REPLACE FUNCTION shardproxy.count_crossing(others int) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 AS $$
DECLARE
	register regclass := ('shardproxy.crossed_' || others)::regclass;
	own xid8 := pg_current_xact_id();
	done text := concat(pg_advisory_xact_lock_shared(1936750713, 0), set_config('idle_in_transaction_session_timeout', '20s', true));
BEGIN
	BEGIN -- the exception frees the lock, also after a cancel. It does not undo setval. nextval would change the client's lastval()
		done := pg_advisory_xact_lock(1936750713, 1);
		done := setval('shardproxy.crossings', coalesce(pg_sequence_last_value('shardproxy.crossings'), 1) + 1);
		IF coalesce(pg_sequence_last_value(register), 0) < own::text::bigint THEN
			done := setval(register, own::text::bigint);
		ELSIF shardproxy.last_crossed(register) < own THEN
			done := setval(register, own::text::bigint);
		END IF;
		RAISE SQLSTATE 'SP001';
	EXCEPTION WHEN SQLSTATE 'SP001' THEN
		RETURN true;
	END;
END $$;

-- await_calm waits until all crossings that the shard has counted have ended, and returns their count: NULL if that takes too long. With closes, it closes the
-- door unless the caller holds one, and returns its key. The caller must open it.
CREATE OR REPLACE FUNCTION shardproxy.await_calm(closes boolean, INOUT door int, OUT count bigint, OUT waited boolean) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	deadline timestamptz := clock_timestamp() + CASE WHEN closes THEN interval '150ms' ELSE interval '2s' END;
	given int := door;
BEGIN
	waited := false;
	LOOP
		IF closes AND door = 0 THEN
			door := shardproxy.door();
			IF NOT pg_try_advisory_lock_shared(1936750713, door) THEN -- crossings have been waiting, and go first
				door := 0;
			END IF;
		END IF;
		SELECT last_value INTO count FROM shardproxy.crossings;
		EXIT WHEN CASE WHEN pg_try_advisory_lock(1936750713, 0) THEN pg_advisory_unlock(1936750713, 0) END;
		waited := true;
		IF clock_timestamp() > deadline THEN
			count := NULL;
			EXIT;
		END IF;
		PERFORM pg_sleep(CASE WHEN closes THEN 0.001 ELSE 0.005 END);
	END LOOP;
EXCEPTION WHEN query_canceled THEN
	PERFORM pg_advisory_unlock_shared(1936750713, door) WHERE door <> given;
	RAISE;
END $$;

-- misses_crossing reports whether the snapshot of the transaction may lack a crossing with a shard of these groups, which a snapshot there has.
CREATE OR REPLACE FUNCTION shardproxy.misses_crossing(groups int[]) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	snapshot pg_snapshot := pg_current_snapshot();
	last xid8 := '0';
	n int;
BEGIN
	FOREACH n IN ARRAY groups || 32 LOOP
		last := greatest(last, shardproxy.last_crossed(('shardproxy.crossed_' || n)::regclass));
	END LOOP;
	IF last < pg_snapshot_xmin(snapshot) OR last >= pg_snapshot_xmax(snapshot) THEN
		RETURN last >= pg_snapshot_xmax(snapshot);
	END IF;
	-- A transaction that is neither prepared nor committed is visible on no shard. In the other order, a COMMIT PREPARED could pass between the two questions.
	RETURN EXISTS (SELECT FROM pg_snapshot_xip(snapshot) x WHERE x <= last AND
		CASE WHEN EXISTS (SELECT FROM pg_prepared_xact() p WHERE p.transaction = x::xid) THEN true ELSE pg_xact_status(x) = 'committed' END);
END $$;

-- Serializable transactions over several shards all conflict in the ticket, so each shard puts them in the same order.
CREATE TABLE IF NOT EXISTS shardproxy.ticket ("only" boolean PRIMARY KEY DEFAULT true CHECK ("only"), taken bigint NOT NULL DEFAULT 0);
INSERT INTO shardproxy.ticket SELECT WHERE NOT EXISTS (SELECT FROM shardproxy.ticket);

CREATE OR REPLACE FUNCTION shardproxy.use_ticket(takes boolean) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
	IF takes THEN
		UPDATE shardproxy.ticket SET taken = taken + 1;
	ELSE
		PERFORM FROM shardproxy.ticket;
	END IF;
END $$;

GRANT EXECUTE ON FUNCTION shardproxy.door, shardproxy.pass_door, shardproxy.count_crossing, shardproxy.await_calm, shardproxy.misses_crossing, shardproxy.use_ticket TO PUBLIC;
REVOKE ALL ON FUNCTION shardproxy.last_crossed FROM PUBLIC
