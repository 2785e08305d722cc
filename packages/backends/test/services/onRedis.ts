/** Registers tests that run on a Redis server of their own, or says why they are skipped. */
import { afterAll, beforeAll, type TestOptions } from "@effect/vitest"
import { type RedisServer, startRedis, withoutRedis } from "./redis.ts"
import { describeUnless } from "./describeUnless.ts"

export interface OnRedis {
  /** The server, while tests run. */
  readonly server: () => RedisServer
  /** Settings of a store that is empty, on that server. */
  readonly fresh: () => { readonly url: string; readonly namespace: string }
  /** The address of a store that is empty, on that server. */
  readonly address: () => string
}

export const onRedis = (name: string, register: (on: OnRedis) => void): void =>
  withRedis(name, () => {
    let server: RedisServer | undefined
    let namespaces = 0
    beforeAll(async () => void (server = await startRedis()))
    afterAll(async () => {
      await server?.stop()
      server?.remove()
    })
    register({
      server: () => server!,
      fresh: () => ({ url: server!.url, namespace: `test ${++namespaces}` }),
      address: () => `${server!.url}?namespace=test${++namespaces}`
    })
  })

/** Registers tests that start servers of their own, or says why they are skipped. */
export const withRedis = (name: string, register: () => void, options: TestOptions = {}): void =>
  describeUnless(withoutRedis(), name, register, options)
