/**
 * Instrumented stores in memory. A test sees each time that one is opened, and can act before a call, or let it fail.
 */
import { Effect, Layer } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import { MayCreate } from "../../src/backend/MayCreate.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { Store } from "../../src/index.ts"

type Call = "open" | "read" | "commit" | "raiseEpoch"

export class TappedStores {
  readonly servers = new Map<string, Backend["Service"]>()
  /** `NAME`, or `may create NAME`. */
  readonly openings: Array<string> = []
  private readonly taps = new Map<string, Effect.Effect<unknown, StoreError>>()

  server(name: string): Backend["Service"] {
    if (!this.servers.has(name)) this.servers.set(name, MemoryBackend.make())
    return this.servers.get(name)!
  }

  /** Runs `tap` once, before the next such call to a store. */
  before(call: Call, name: string, tap: Effect.Effect<unknown, StoreError>): void {
    this.taps.set(`${call} ${name}`, tap)
  }

  private tapped<A, E>(call: Call, name: string, run: () => Effect.Effect<A, E>) {
    return Effect.suspend(() => {
      const tap = this.taps.get(`${call} ${name}`) ?? Effect.void
      this.taps.delete(`${call} ${name}`)
      return Effect.flatMap(tap, run)
    })
  }

  readonly backend = (name: string): Layer.Layer<Backend, StoreError> => {
    const open = (mayCreate: boolean): Backend["Service"] => {
      const server = this.server(name)
      this.openings.push(mayCreate ? `may create ${name}` : name)
      return {
        ...server,
        sync: undefined,
        read: (request) => this.tapped("read", name, () => server.read(request)),
        commit: (requests) => this.tapped("commit", name, () => server.commit(requests)),
        raiseEpoch: (above) => this.tapped("raiseEpoch", name, () => server.raiseEpoch!(above))
      }
    }
    return Layer.effect(
      Backend,
      this.tapped("open", name, () => Effect.map(MayCreate, open))
    )
  }

  /** Uses a store directly, bypassing `Tenants`. */
  directly(name: string) {
    return Effect.provide(Store.layer(Layer.succeed(Backend, this.server(name))))
  }
}
