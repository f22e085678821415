// An application with two job queues in its database. It prints what it sees, without times and random ids.
const PgBoss = require('pg-boss')
const graphile = require('graphile-worker')
const { Pool } = require('pg')

const connectionString = process.env.DATABASE_URL
const pool = new Pool({ connectionString })
const show = (what, value) => console.log(what, JSON.stringify(value))
const rows = async (sql, values) => (await pool.query(sql, values)).rows

// signUp inserts a user and adds a job in one transaction, which ends with COMMIT or ROLLBACK.
async function signUp (id, end, addJob) {
  const client = await pool.connect()
  await client.query('BEGIN')
  await client.query('INSERT INTO users (id, name) VALUES ($1, $2)', [id, `user ${id}`])
  await addJob(client)
  await client.query(end)
  client.release()
}

async function pgBoss () {
  const boss = new PgBoss({ connectionString, pollingIntervalSeconds: 0.5 })
  boss.on('error', e => show('error', e.message))
  await boss.start()
  await boss.createQueue('dead')
  await boss.createQueue('mail', { retryLimit: 1, deadLetter: 'dead' })
  await boss.createQueue('once', { policy: 'short' })
  for (const id of [1, 2, 3, 4, 5, 6]) {
    await signUp(id, id === 4 ? 'ROLLBACK' : 'COMMIT', client =>
      boss.send('mail', { id }, { priority: -id, db: { executeSql: (sql, values) => client.query(sql, values) } }))
  }
  await boss.insert([{ name: 'mail', data: { id: 99 }, priority: -99 }])
  show('short queue', [await boss.send('once', {}), await boss.send('once', {})].map(Boolean))
  show('size', await boss.getQueueSize('mail'))
  show('jobs with users', await rows("SELECT u.name, j.state FROM pgboss.job j JOIN users u ON u.id = (j.data->>'id')::int ORDER BY 1"))

  for (const round of [1, 2]) { // the job of user 2 fails twice
    const jobs = await boss.fetch('mail', { batchSize: 10, includeMetadata: true })
    show(`round ${round}`, jobs.map(j => [j.data.id, j.retryCount]).sort())
    for (const job of jobs) {
      await (job.data.id === 2 ? boss.fail('mail', job.id, { why: 'no' }) : boss.complete('mail', job.id, { ok: true }))
    }
  }
  show('dead letter', await new Promise(resolve => boss.work('dead', async ([job]) => resolve(job.data))))
  await boss.schedule('mail', '0 3 1 1 *', { id: 0 })
  show('schedules', (await boss.getSchedules()).map(s => s.cron))
  await boss.maintain()
  await boss.purgeQueue('once')
  await boss.deleteQueue('once')
  show('queues', (await boss.getQueues()).map(q => q.name).filter(name => !name.startsWith('__')).sort())
  await boss.stop({ wait: true })
  show('states', await rows('SELECT name, state, retry_count, data, output FROM pgboss.job ORDER BY name, priority DESC'))
}

async function graphileWorker () {
  const options = { connectionString, logger: new graphile.Logger(() => () => {}), noHandleSignals: true }
  await graphile.runMigrations(options)
  await pool.query(`
    CREATE FUNCTION welcome() RETURNS trigger LANGUAGE plpgsql AS $$
      BEGIN PERFORM graphile_worker.add_job('greet', json_build_object('id', NEW.id, 'by', 'trigger')); RETURN NULL; END $$;
    CREATE TRIGGER welcome AFTER INSERT ON users FOR EACH ROW EXECUTE FUNCTION welcome()`)
  for (const id of [11, 12, 13, 14]) {
    await signUp(id, id === 13 ? 'ROLLBACK' : 'COMMIT', client => client.query("SELECT graphile_worker.add_job('greet', $1)", [{ id }]))
  }
  await pool.query("SELECT graphile_worker.add_job('greet', json_build_object('id', id, 'by', 'query')) FROM users WHERE id < 3")
  const utils = await graphile.makeWorkerUtils(options)
  await utils.addJob('greet', { id: 0 }, { jobKey: 'k', queueName: 'serial' })
  await utils.addJob('greet', { id: 100 }, { jobKey: 'k', queueName: 'serial' })
  const flaky = await utils.addJob('flaky', {}, { maxAttempts: 3 })
  show('id', flaky.id)

  const greeted = []
  const tasks = {
    greet: payload => { greeted.push(JSON.stringify(payload)) },
    flaky: (_, { job }) => { if (job.attempts === 1) throw new Error('not yet') }
  }
  const left = 'SELECT task_identifier, attempts, last_error FROM graphile_worker.jobs WHERE locked_at IS NULL'
  const work = async () => { // a worker notes the result of a job without waiting for that
    await graphile.runOnce({ ...options, concurrency: 3 }, tasks)
    while ((await rows('SELECT FROM graphile_worker.jobs WHERE locked_at IS NOT NULL')).length > 0);
  }
  await work()
  show('greeted', greeted.sort())
  show('left', await rows(left))
  await utils.rescheduleJobs([flaky.id], { runAt: new Date(0) })
  await work()
  show('left after the retry', await rows(left))

  // The worker does not poll in time: NOTIFY must wake it.
  let woken
  const seen = new Promise(resolve => { woken = resolve })
  const events = new (require('node:events'))()
  const listens = new Promise(resolve => events.once('pool:listen:success', resolve))
  const runner = await graphile.run({ ...options, events, pollInterval: 3600000, taskList: { wake: payload => woken(payload) } })
  await listens
  const adding = setInterval(() => utils.addJob('wake', { by: 'notify' }, { jobKey: 'wake' }), 100)
  show('woken', await seen)
  clearInterval(adding)
  await runner.stop()
}

(async () => {
  await pool.query('CREATE TABLE users (id int PRIMARY KEY, name text NOT NULL)')
  await pgBoss()
  await graphileWorker()
  show('users', (await rows('SELECT id FROM users ORDER BY id')).map(r => r.id))
})().then(() => process.exit(0), e => { console.log(e); process.exit(1) })
