/** The names of the options of job queues, for `knownOptions.ts`. Declarations of an API and remote handles use them, too. */

export const limitOptionNames = { maxActive: true, rateLimit: { max: true, per: true } }

/** Drops the pause from `{ ...controls, rateLimit }`, which is how a caller changes one limit and keeps the other. */
export const withoutPause = <T extends object>(limits: T): T => ({
  ...limits,
  isPaused: undefined,
  heldUntilMillis: undefined
})

export const jobsOptionNames = {
  ...limitOptionNames,
  value: true,
  result: true,
  error: true,
  checkpoint: true,
  store: true,
  retry: true,
  onDead: true,
  timeout: true,
  keepCompleted: true,
  keepDead: true,
  keepCancelled: true,
  maxCompleted: true,
  maxDead: true,
  maxCancelled: true,
  migrations: true,
  resultMigrations: true,
  errorMigrations: true,
  checkpointMigrations: true
}

const ofEachJob = {
  id: true,
  value: true,
  name: true,
  priority: true,
  group: { key: true, concurrency: true, rateLimit: limitOptionNames.rateLimit },
  timeout: true,
  maxAttempts: true,
  startWithin: true
}

export const jobOptionNames = {
  ...ofEachJob,
  onDuplicate: true,
  maxWait: true,
  uniqueFor: true,
  delay: true,
  at: true,
  children: true,
  onChildFailure: true,
  keepResult: true
}

export const scheduleOptionNames = { ...ofEachJob, times: true, start: true, end: true, overlap: true, catchUp: true }

export const changeOptionNames = { at: true, delay: true, priority: true }
