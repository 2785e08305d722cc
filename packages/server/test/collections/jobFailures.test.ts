/** Failures, events and spans of jobs over typed RPC. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Stream from "effect/Stream"
import * as Tracer from "effect/Tracer"
import { expect, it } from "vitest"
import { DJobs, DQueue, Sessions, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { run } from "../support/served.ts"

class Bounced extends Schema.TaggedError<Bounced>()("Bounced", { code: Schema.BigInt }) {}

const retry = Schedule.while(Schedule.forever, ({ input }) => !(input instanceof Bounced))
const collections = { mails: DJobs.make("mails", { value: Schema.Int, error: Bounced, retry }) }
const { mails } = Collections.remote(collections)

function renderTemplate(): never {
  throw new TypeError("no template", { cause: new RangeError("disk is gone") })
}

it("a failure in a client's handler is stored with its cause, and has events and linked spans", () =>
  run(
    Effect.gen(function* () {
      const served = StoreServer.layerWith(collections, { port: 0, rawStore: true })
      const { address } = Context.get(
        yield* Layer.build(Layer.provide(served, Store.layer(MemoryBackend.layer()))),
        SocketServer
      )
      const spans: Array<Tracer.NativeSpan> = []
      const tracer = Tracer.make({ span: (options) => spans[spans.push(new Tracer.NativeSpan(options)) - 1]! })
      yield* Effect.gen(function* () {
        const id = yield* Effect.withSpan(mails.add(1), "request")
        yield* Effect.exit(mails.process(() => Effect.sync(renderTemplate)))
        yield* Effect.exit(mails.process(() => new Bounced({ code: 552n })))
        const [bug, typed] = yield* mails.failures(id)
        expect(bug).toMatchObject({
          worker: "mailer 3",
          message: "TypeError: no template, caused by RangeError: disk is gone",
          cause: expect.stringMatching(/renderTemplate.*disk is gone/s),
          error: Option.none()
        })
        expect(Option.getOrThrow(typed!.error).code).toBe(552n)
        expect([(yield* mails.counts).dead, yield* mails.oldestAgeMillis]).toEqual([1, 0])
        const request = spans.find(({ name }) => name === "request")!
        const links = spans.filter(({ name }) => name === "process mails").map(({ links }) => links[0]?.span.traceId)
        expect(links).toEqual([request.traceId, request.traceId])
        const events = yield* Stream.runCollect(Stream.take(mails.events({ from: 0 }), 7))
        expect(events.map(({ _tag }) => _tag).join(" ")).toBe("Added Started Failed Waiting Started Failed Dead")
      }).pipe(
        Effect.provideService(Sessions.Owner, "mailer 3"),
        Effect.withTracer(tracer),
        Effect.provide(Client.layer(collections, `weft://127.0.0.1:${"port" in address ? address.port : 0}`))
      )
    })
  ))

it.each(["process", "worker"] as const)(
  "for a client's %s, the retry Schedule is picked by job name, and the server runs onDead",
  (how) =>
    run(
      Effect.gen(function* () {
        const deaths = DQueue.make("deaths", { value: Schema.String })
        const tasks = DJobs.make("tasks", {
          value: Schema.TaggedStruct("Mail", {}),
          retry: (_, { name }) => Schedule.recurs(name === "Mail" ? 0 : 1),
          onDead: (_, { attempts, failure }) => deaths.offer(`${failure} ${attempts}`)
        })
        const served = StoreServer.layerWith({ deaths, tasks }, { port: 0 })
        const { address } = Context.get(
          yield* Layer.build(Layer.provide(served, Store.layer(MemoryBackend.layer()))),
          SocketServer
        )
        const remote = Collections.remote({ deaths, tasks })
        const handler = (_: unknown, { name }: { readonly name: string | undefined }) => Effect.fail(name)
        yield* Effect.gen(function* () {
          yield* remote.tasks.addMany([{ value: { _tag: "Mail" } }, { value: { _tag: "Mail" }, name: "Digest" }])
          if (how === "worker") yield* Effect.forkScoped(remote.tasks.worker(handler))
          else yield* Effect.replicateEffect(Effect.flip(remote.tasks.process(handler)), 3)
          expect((yield* remote.deaths.takeN(2)).toSorted()).toEqual(["Digest 2", "Mail 1"])
          expect(yield* remote.tasks.list({ name: "Digest" })).toMatchObject([{ name: "Digest", state: "dead" }])
        }).pipe(
          Effect.scoped,
          Effect.provide(Client.layer({ deaths, tasks }, `weft://127.0.0.1:${"port" in address ? address.port : 0}`))
        )
      })
    )
)
