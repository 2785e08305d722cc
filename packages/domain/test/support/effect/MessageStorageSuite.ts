/**
 * Tests for any implementation of Effect's `MessageStorage`, which keeps the messages of a cluster. Each test uses two
 * processes, `a` and `b`, that share their data. Call `suite` in a test file of vitest:
 *
 * ```ts
 * MessageStorageSuite.suite("mine", { processes: Effect.all([Layer.build(first), Layer.build(second)]) })
 * ```
 */
import * as Clock from "effect/Clock"
import type * as Message from "effect/cluster/Message"
import { MessageStorage } from "effect/cluster/MessageStorage"
import * as ShardId from "effect/cluster/ShardId"
import type * as Snowflake from "effect/cluster/Snowflake"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import { TestClock } from "effect/testing"
import { assert, describe } from "@effect/vitest"
import * as Make from "./clusterMessages.ts"
import { lawsFor, type Options } from "./lawsFor.ts"

type Storage = MessageStorage["Service"]
type Law = ReturnType<typeof lawsFor<MessageStorage, Storage>>

/** A text for each message, such as `Request 3` or `Interrupt`. */
const shown = (messages: ReadonlyArray<Message.Incoming<any>>) =>
  messages.map(({ envelope }) => (envelope._tag === "Request" ? `Request ${envelope.payload}` : envelope._tag))

/** What the owner of the shard gets now. */
const read = (storage: Storage, options?: Parameters<Storage["unprocessedMessages"]>[1]) =>
  Effect.map(storage.unprocessedMessages([Make.shard], options), shown)

const idOf = ({ envelope }: Message.OutgoingRequest<any>): Snowflake.Snowflake => envelope.requestId

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options<MessageStorage>): void => {
  describe(`${name} > MessageStorage`, () => {
    const law = lawsFor(MessageStorage, options)
    requestLaws(law)
    readingLaws(law)
    orderLaws(law)
    streamLaws(law)
    restartLaws(law)
    removalLaws(law)
  })
}

const requestLaws = (law: Law): void => {
  law("a request is handed out once, until its owner requeues it or replies", (a, b) =>
    Effect.gen(function* () {
      const request = Make.plain(3)
      assert.strictEqual((yield* a.saveRequest(request))._tag, "Success")
      assert.deepStrictEqual(yield* read(b), ["Request 3"])
      assert.deepStrictEqual(yield* read(b), [])
      yield* b.resetRequests([idOf(request)])
      assert.deepStrictEqual(yield* read(b), ["Request 3"])
      yield* b.resetAddress(Make.addressOf("a"))
      assert.deepStrictEqual(yield* read(b), ["Request 3"])
      yield* b.resetShards([Make.shard])
      assert.deepStrictEqual(yield* read(b), ["Request 3"])
      assert.deepStrictEqual(yield* a.repliesFor([request]), [])
      const exit = Make.exit(request, 4)
      yield* b.saveReply(exit)
      assert.deepStrictEqual(yield* a.repliesFor([request]), [exit.reply])
      yield* b.resetShards([Make.shard])
      assert.deepStrictEqual(yield* read(b), [])
    })
  )

  law("a second request with the same key gets the response of the first", (a, b) =>
    Effect.gen(function* () {
      const long = "k".repeat(5_000)
      for (const key of ["k", long]) {
        const [first, second, other] = [Make.keyed(1, key), Make.keyed(2, key), Make.keyed(3, `${key}2`)]
        const duplicate = { _tag: "Duplicate" as const, originalId: idOf(first), lastReceivedReply: Option.none() }
        yield* a.saveRequest(first)
        assert.deepInclude(yield* b.saveRequest(second), duplicate)
        assert.deepInclude(yield* b.saveRequest(first), duplicate)
        assert.strictEqual((yield* b.saveRequest(other))._tag, "Success")
        const exit = Make.exit(first, 9)
        yield* a.saveReply(exit)
        const lastReceivedReply = Option.some(exit.reply)
        assert.deepInclude(yield* b.saveRequest(second), { ...duplicate, lastReceivedReply })
        const found = yield* b.requestIdForPrimaryKey({ address: Make.addressOf("a"), tag: "Keyed", id: key })
        assert.deepStrictEqual(found, Option.some(idOf(first)))
      }
    })
  )

  law("of many requests with one key, one is stored", (a, b) =>
    Effect.gen(function* () {
      const all = Array.from({ length: 50 }, (_, i) => (i % 2 === 0 ? a : b).saveRequest(Make.keyed(i, "one")))
      const results = yield* Effect.all(all, { concurrency: "unbounded" })
      assert.strictEqual(results.filter(({ _tag }) => _tag === "Success").length, 1)
      assert.strictEqual((yield* read(a)).length, 1)
    })
  )

  law("the first response is final, and saving it again changes nothing", (a, b) =>
    Effect.gen(function* () {
      const request = Make.plain(1)
      yield* a.saveRequest(request)
      const exit = Make.exit(request, 10)
      yield* a.saveReply(exit)
      yield* b.saveReply(exit)
      const error = yield* Effect.flip(b.saveReply(Make.exit(request, 20)))
      assert.strictEqual(error._tag, "PersistenceError")
      assert.deepStrictEqual(yield* b.repliesFor([request]), [exit.reply])
    })
  )
}

const readingLaws = (law: Law): void => {
  law("requests come in their order, up to the limit, and the rest stays for the next read", (a) =>
    Effect.gen(function* () {
      const all = Array.from({ length: 80 }, (_, n) => Make.plain(n))
      yield* Effect.forEach(all, (request) => a.saveRequest(request))
      const texts = all.map((_, n) => `Request ${n}`)
      assert.deepStrictEqual(yield* read(a, { limit: 2 }), texts.slice(0, 2))
      assert.deepStrictEqual(yield* read(a, { limit: 70 }), texts.slice(2, 72))
      assert.deepStrictEqual(yield* read(a), texts.slice(72))
    })
  )

  law("a read is limited to the given shards and entities", (a) =>
    Effect.gen(function* () {
      const [one, two, elsewhere] = [
        Make.addressOf("a"),
        Make.addressOf("b"),
        Make.addressOf("a", "Counter", ShardId.make("default", 70))
      ]
      yield* Effect.forEach([one, two, elsewhere], (address, n) => a.saveRequest(Make.plain(n, address)))
      assert.deepStrictEqual(yield* read(a, { addresses: [] }), [])
      assert.deepStrictEqual(yield* read(a, { addresses: [two] }), ["Request 1"])
      assert.deepStrictEqual(yield* read(a), ["Request 0"])
      assert.deepStrictEqual(shown(yield* a.unprocessedMessages([elsewhere.shardId])), ["Request 2"])
    })
  )

  law("a delayed request is not handed out before its time", (a, b) =>
    Effect.gen(function* () {
      // A storage has the clock with which it was made.
      const now = yield* TestClock.withLive(Clock.currentTimeMillis)
      const later = Make.keyed(1, "later", undefined, now + 3_600_000)
      yield* a.saveRequest(later)
      const due = Make.keyed(2, "due", undefined, now)
      yield* a.saveRequest(due)
      const read = yield* b.unprocessedMessages([Make.shard])
      assert.deepStrictEqual(
        read.map(({ envelope }) => envelope.requestId),
        [idOf(due)]
      )
      assert.deepStrictEqual(yield* b.unprocessedMessagesById([idOf(later)]), [])
      assert.strictEqual((yield* b.unprocessedMessagesById([idOf(due)])).length, 1)
    })
  )
}

const orderLaws = (law: Law): void => {
  law(
    "messages keep the order in which they were saved, after an acknowledgement, an interrupt and a restart",
    (a, b) =>
      Effect.gen(function* () {
        // The ids are in the reverse order, as if the clocks of the senders differed.
        const [five, four, three, two, one] = [
          Make.plain(5),
          Make.plain(4),
          Make.plain(3),
          Make.plain(2),
          Make.count(1)
        ]
        yield* a.saveRequest(one)
        yield* Effect.forEach([two, three, four], (request) => b.saveRequest(request))
        const chunk = Make.chunk(one, 0)
        yield* a.saveReply(chunk)
        yield* a.saveReply(Make.exit(three, 0))
        yield* b.saveEnvelope(Make.interrupt(two))
        yield* a.saveRequest(five)
        yield* b.saveEnvelope(Make.acknowledgement(one, chunk.reply.id))
        yield* b.clearReplies(idOf(three))
        assert.deepStrictEqual(yield* read(a, { limit: 3 }), ["Request 1", "Request 2", "Request 3"])
        assert.deepStrictEqual(yield* read(a), ["Request 4", "Interrupt", "Request 5", "AckChunk"])
        const chosen = yield* b.unprocessedMessagesById([five, two, four].map(idOf))
        assert.deepStrictEqual(shown(chosen), ["Request 2", "Request 4", "Request 5"])
      })
  )

  law("a transaction can reply to, restart and interrupt the requests that it has saved", (a, b) =>
    Effect.gen(function* () {
      const [one, two, three] = [Make.plain(1), Make.plain(2), Make.plain(3)]
      yield* a.withTransaction(
        Effect.gen(function* () {
          yield* Effect.forEach([one, two, three], (request) => a.saveRequest(request))
          const exit = Make.exit(three, 0)
          yield* Effect.forEach([Make.exit(one, 0), exit], (reply) => a.saveReply(reply))
          yield* a.saveEnvelope(Make.interrupt(three))
          yield* a.clearReplies(idOf(three), { expectedReplyId: exit.reply.id })
        })
      )
      yield* b.saveRequest(Make.plain(4))
      assert.deepStrictEqual(yield* read(b, { limit: 3 }), ["Request 2", "Request 3", "Interrupt"])
    })
  )
}

const streamLaws = (law: Law): void => {
  law("a stream continues after each acknowledgement, also with another owner", (a, b) =>
    Effect.gen(function* () {
      const request = Make.count(3)
      yield* a.saveRequest(request)
      assert.deepStrictEqual(yield* read(a), ["Request 3"])
      const chunks = [Make.chunk(request, 0), Make.chunk(request, 1)] as const
      yield* a.saveReply(chunks[0])
      assert.deepStrictEqual(yield* b.repliesFor([request]), [chunks[0].reply])
      // Nobody can continue before the client has the chunk.
      yield* a.resetShards([Make.shard])
      assert.deepStrictEqual(yield* read(a), [])
      yield* b.saveEnvelope(Make.acknowledgement(request, chunks[0].reply.id))
      assert.deepStrictEqual(yield* b.repliesFor([request]), [])
      const [again, acknowledgement] = yield* a.unprocessedMessages([Make.shard])
      assert.deepStrictEqual(shown([again!, acknowledgement!]), ["Request 3", "AckChunk"])
      const last = again?._tag === "IncomingRequest" ? Option.getOrUndefined(again.lastSentReply) : undefined
      assert.strictEqual(last?.id, String(chunks[0].reply.id))
      yield* b.saveReply(chunks[1])
      yield* a.saveEnvelope(Make.acknowledgement(request, chunks[1].reply.id))
      const exit = Make.exit(request, undefined)
      yield* b.saveReply(exit)
      assert.deepStrictEqual(yield* a.repliesFor([request]), [exit.reply])
      const all = yield* a.repliesForUnfiltered([idOf(request)])
      assert.deepStrictEqual(
        all.map(({ id }) => id),
        [...chunks, exit].map(({ reply }) => String(reply.id))
      )
    })
  )

  law("an interrupt reaches the owner, but not after the response", (a, b) =>
    Effect.gen(function* () {
      const [one, two] = [Make.plain(1), Make.plain(2, Make.addressOf("b"))]
      yield* Effect.forEach([one, two], (request) => a.saveRequest(request))
      assert.deepStrictEqual(yield* read(b), ["Request 1", "Request 2"])
      yield* a.saveEnvelope(Make.interrupt(one))
      assert.deepStrictEqual(yield* read(b), ["Interrupt"])
      yield* b.saveReply(Make.exit(two, 0))
      yield* a.saveEnvelope(Make.interrupt(two))
      yield* b.resetShards([Make.shard])
      assert.deepStrictEqual(yield* read(b), ["Request 1", "Interrupt"])
      // A deleted request has no messages.
      yield* a.saveEnvelope(Make.interrupt(Make.plain(3)))
      assert.deepStrictEqual(yield* read(b), [])
    })
  )
}

const restartLaws = (law: Law): void => {
  law("a request without its replies runs again, unless there is a newer reply than expected", (a, b) =>
    Effect.gen(function* () {
      const request = Make.plain(1)
      yield* a.saveRequest(request)
      yield* read(a)
      yield* a.saveEnvelope(Make.interrupt(request))
      const exit = Make.exit(request, 2)
      yield* a.saveReply(exit)
      yield* b.saveEnvelope(Make.interrupt(request))
      yield* b.clearReplies(idOf(request), { expectedReplyId: Make.newId() })
      assert.deepStrictEqual(yield* b.repliesFor([request]), [exit.reply])
      yield* a.clearReplies(idOf(request), { expectedReplyId: exit.reply.id })
      assert.deepStrictEqual(yield* b.repliesFor([request]), [])
      // The interrupt after the response is meant for the next run.
      assert.deepStrictEqual(yield* read(a), ["Request 1", "Interrupt"])
      yield* a.clearReplies(idOf(request))
      assert.deepStrictEqual(yield* read(a), ["Request 1"])
      yield* b.clearReplies(Make.newId())
    })
  )

  law("a completed request runs again immediately, whichever process restarts it", (a, b) =>
    Effect.gen(function* () {
      const request = Make.plain(1)
      yield* a.saveRequest(request)
      assert.deepStrictEqual(yield* read(a), ["Request 1"])
      const exit = Make.exit(request, 2)
      yield* a.saveReply(exit)
      yield* b.clearReplies(idOf(request), { expectedReplyId: exit.reply.id })
      assert.deepStrictEqual(yield* read(a), ["Request 1"])
    })
  )

  law("what a failed transaction has stored is gone, and what a successful one has stored is there", (a, b) =>
    Effect.gen(function* () {
      const [one, two] = [Make.plain(1), Make.plain(2)]
      const failed = Effect.andThen(a.saveRequest(one), Effect.fail("no"))
      assert.strictEqual(yield* Effect.flip(a.withTransaction(failed)), "no")
      assert.deepStrictEqual(yield* read(b), [])
      const nested = a.withTransaction(a.saveRequest(two))
      assert.strictEqual((yield* a.withTransaction(nested))._tag, "Success")
      assert.deepStrictEqual(yield* read(b), ["Request 2"])
    })
  )
}

const removalLaws = (law: Law): void => {
  law("an entity's requests can be listed by their tag, and removed", (a, b) =>
    Effect.gen(function* () {
      const address = Make.addressOf("a")
      const [one, two, other] = [Make.plain(1), Make.keyed(2, "k"), Make.plain(3, Make.addressOf("A"))]
      yield* Effect.forEach([one, two, other], (request) => a.saveRequest(request as typeof one))
      yield* a.saveReply(Make.exit(one, 1))
      const listed = yield* b.requestsForAddress({
        address: Make.addressOf("a", "Counter", ShardId.make("x", 1)),
        tag: "Plain"
      })
      assert.deepStrictEqual(
        listed.map(({ requestId }) => requestId),
        [String(idOf(one))]
      )
      yield* a.clearAddress(address)
      assert.deepStrictEqual(yield* b.requestsForAddress({ address, tag: "Plain" }), [])
      assert.deepStrictEqual(yield* b.repliesForUnfiltered([idOf(one)]), [])
      assert.deepStrictEqual(yield* read(b), ["Request 3"])
      assert.strictEqual((yield* a.saveRequest(two))._tag, "Success")
    })
  )

  law("old replies are deleted with their requests, and open requests stay", (a, b) =>
    Effect.gen(function* () {
      const at = 1_800_000_000_000
      const all = Array.from({ length: 5 }, (_, n) => Make.plain(n))
      yield* Effect.forEach(all, (request) => a.saveRequest(request))
      yield* Effect.forEach(all.slice(0, 4), (request, n) => a.saveReply(Make.exit(request, n, Make.newId(at + n))))
      const deleted = (completedBefore: number, limit = 10, entityType = "Counter") =>
        b.deleteProcessed({ entityType, completedBefore, limit })
      assert.strictEqual(yield* deleted(at), 0)
      assert.strictEqual(yield* deleted(Number.NaN), 0)
      assert.strictEqual(yield* deleted(at + 100, 10, "Other"), 0)
      assert.strictEqual(yield* deleted(at + 3, 2), 2)
      assert.strictEqual(yield* deleted(at + 3), 1)
      assert.strictEqual((yield* a.repliesForUnfiltered(all.map(idOf))).length, 1)
      assert.strictEqual(yield* deleted(Number.POSITIVE_INFINITY), 1)
      assert.deepStrictEqual(yield* read(a), ["Request 4"])
    })
  )
}
