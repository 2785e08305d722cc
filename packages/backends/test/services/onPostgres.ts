/** Registers tests that run on a PostgreSQL server of their own, or says why they are skipped. */
import { afterAll, beforeAll, type TestOptions } from "@effect/vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { describeUnless } from "./describeUnless.ts"
import { type PgBouncer, startPgBouncer, withoutPgBouncer } from "./pgbouncer.ts"
import { type PostgresServer, startPostgres, withoutPostgres } from "./postgres.ts"

export interface OnPostgres {
  /** The server, while tests run. */
  readonly server: () => PostgresServer
  /** Where clients connect, as a role without superuser: the server, or the pooler in front of it. */
  readonly url: () => string
  /** Settings of a store that is empty, on that server. */
  readonly fresh: () => { readonly url: string; readonly schema: string }
  /** The address of a store that is empty, on that server. */
  readonly address: () => string
}

const withServer = (isPooled: boolean, register: (on: OnPostgres) => void) => (): void => {
  let server: PostgresServer | undefined
  let pooler: PgBouncer | undefined
  let schemas = 0
  beforeAll(async () => {
    server = await startPostgres()
    if (isPooled) pooler = await startPgBouncer(server)
  })
  afterAll(async () => {
    await pooler?.remove()
    await server?.remove()
  })
  const url = () => (pooler ?? server!).url
  register({
    server: () => server!,
    url,
    fresh: () => ({ url: url(), schema: `test${++schemas}` }),
    address: () => `${url()}?weftSchema=test${++schemas}`
  })
}

export const onPostgres = (name: string, register: (on: OnPostgres) => void): void =>
  withPostgres(name, withServer(false, register))

/** Like `onPostgres`, behind PgBouncer in transaction mode. */
export const onPgBouncer = (name: string, register: (on: OnPostgres) => void): void =>
  describeUnless(withoutPgBouncer(), name, withServer(true, register))

/** Registers tests that start servers of their own, or says why they are skipped. */
export const withPostgres = (name: string, register: () => void, options: TestOptions = {}): void =>
  describeUnless(withoutPostgres(), name, register, options)

/**
 * Whether all suites run, directly and behind PgBouncer. `WEFT_SUITES=all` runs them at their small size, and takes
 * minutes.
 */
export const runsAllSuites = process.env["WEFT_SUITES"] === "all" || isFullScale

/**
 * Registers a suite of laws on a server, and with `runsAllSuites` also behind PgBouncer. `address` names an empty store
 * at each call. All these stores share one PostgreSQL schema, which is cheaper than a schema per store.
 */
export const onBothWays = (name: string, register: (address: () => string) => void): void => {
  let namespaces = 0
  const suite = ({ url }: OnPostgres) => register(() => `${url()}?pollInterval=10ms&namespace=test${++namespaces}`)
  onPostgres(name, suite)
  if (runsAllSuites) onPgBouncer(`${name}, behind PgBouncer`, suite)
}
