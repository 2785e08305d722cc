/**
 * The guarantees of typed clients. Each function yields the violations that it finds in a history.
 *
 * - **Outcomes.** A success has one effect, before its return and with its result. An error has none. A call that ends
 *   with `CommitUnknown` has at most one effect. A withdrawn call has none after its interruption has returned. All
 *   calls with the same idempotency key have at most one together. No item of a queue gets lost without a warning.
 * - **Order.** The calls of a pipeline take effect in the order in which they began, also around a `removeRange`.
 * - **Holders.** No write under a lock commits after the next holder has begun. A holder overlaps with the next one
 *   only if it was paused or has lost its permissions.
 * - **Streams** have each change once and in order, or a gap where the store has really truncated its log. A live query
 *   never returns to an older state, and ends with the last state.
 * - **Liveness.** After the faults, all calls end and a new one succeeds. If a client's token is revoked, all its
 *   streams end with `Denied`.
 *
 * Most histories have batches, which collide on a few keys, and some of which are refused.
 */
import type { Call, Cell, Following, Ledger, Write } from "./Ledger.ts"

/** The caller does not know whether the call has taken effect. */
const isOpen = ({ outcome }: Call): boolean => outcome === "CommitUnknown" || outcome === "interrupted"

/** A server can't store these refusals. So a duplicate that the network has made may still take effect. */
const refusals = new Set(["Denied", "Overloaded", "Unavailable"])

const mayHaveWritten = (call: Call, { doubled }: Ledger): boolean =>
  isOpen(call) || (doubled.has(call.op) && refusals.has(call.outcome!))

/** A busy server does not store a withdrawal, either. */
const isWithdrawnBefore = ({ version }: Write, call: Call, { doubled }: Ledger): boolean =>
  call.isWithdrawn === true && call.endVersion! < version && !(call.isCrowded === true && doubled.has(call.op))

const isRemoval = ({ op }: Call): boolean => op.includes("removal")

const cellOf = ({ pipeline }: Call): Cell | undefined =>
  ({ note: "note", guarded: "guarded", pay: "account", cells: "cells" } as const)[pipeline.split(" ")[1]!]

function* outcomes(ledger: Ledger): Generator<string> {
  const writes = Map.groupBy(Object.values(ledger.writes).flat(), ({ op }) => op)
  const calls = ledger.calls.filter((call) => cellOf(call) !== undefined && !isRemoval(call))
  for (const [op, copies] of Map.groupBy(calls, (call) => call.op)) {
    const [write, ...more] = writes.get(op) ?? []
    if (more.length > 0) yield `outcome: ${op} has taken effect ${more.length + 1} times`
    const told = copies.map(({ outcome }) => outcome)
    const writers = copies.filter((call) => call.outcome === "ok" || mayHaveWritten(call, ledger))
    const mayWrite = writers.length > 0
    if (write !== undefined && mayWrite && writers.every((call) => isWithdrawnBefore(write, call, ledger)))
      yield `outcome: ${op} has taken effect after its interruption had returned`
    if (write !== undefined && (!mayWrite || told.includes("Overdrawn")))
      yield `outcome: ${op} has taken effect, but its caller was told ${told.join(", ")}`
    for (const { endVersion, outcome, result } of copies) {
      if (outcome !== "ok") continue
      if (write === undefined || write.version > endVersion!) yield `outcome: ${op} has succeeded without an effect`
      else if (result !== undefined && result !== (typeof result === "number" ? write.balance : write.after))
        yield `outcome: ${op} has returned ${result}, but has written ${JSON.stringify(write)}`
    }
  }
}

/** Calls with one idempotency key may take effect at the position of any of them that may have committed. */
function* order(ledger: Ledger): Generator<string> {
  const calls = Map.groupBy(ledger.calls, ({ op }) => op)
  const lastOf = new Map<string, Call>()
  // The calls of a batch share a version, and a stream may have their keys in any order.
  const numberOf = ({ op }: Write) => calls.get(op)?.[0]!.number ?? 0
  const inOrder = (writes: Array<Write>) =>
    writes.toSorted((a, b) => a.version - b.version || numberOf(a) - numberOf(b))
  for (const { op } of Object.values(ledger.writes).flatMap(inOrder)) {
    const copies = calls.get(op)
    // The network has sent it again after its refusal, which the client can't know.
    if (copies === undefined || copies.some((call) => !isOpen(call) && mayHaveWritten(call, ledger))) continue
    if (copies[0]!.mayWait === true) continue
    const last = lastOf.get(copies[0]!.pipeline)
    const call = copies.find(({ lastNumber }) => lastNumber >= (last?.number ?? 0))
    if (call === undefined) yield `order: ${op} has taken effect after ${last!.op}`
    else if (call.number >= (last?.number ?? 0)) lastOf.set(call.pipeline, call)
  }
}

/** A removal removes the rows that its user has written before, and none that it writes afterwards. */
function* removals(ledger: Ledger): Generator<string> {
  const { calls, removed, writes } = ledger
  for (const row of calls.filter(({ op, outcome }) => op.includes("row") && outcome === "ok")) {
    const own = calls.filter((call) => isRemoval(call) && call.pipeline === row.pipeline)
    const removedAt = removed.find(({ op }) => op === row.op)?.version
    const mayFollow = (call: Call) =>
      call.lastNumber >= row.number || (ledger.doubled.has(call.op) && refusals.has(call.outcome!))
    if (removedAt !== undefined && !own.some(mayFollow)) yield `order: an earlier removal has removed ${row.op}`
    const goneAt = removedAt ?? writes.cells.find(({ after }) => after === row.op)?.version ?? Infinity
    const next = own.find(({ number, outcome }) => number > row.lastNumber && outcome === "ok")
    if (next !== undefined && goneAt > next.endVersion!) yield `order: ${next.op} has left ${row.op}`
  }
}

function* fences({ calls, holds, writes }: Ledger): Generator<string> {
  const holdOf = new Map(calls.map(({ hold, op }) => [op, hold]))
  for (const { op, version } of writes.guarded) {
    const own = holdOf.get(op)
    const next = own && holds.find((hold) => hold.of === own.of && hold.rank > own.rank && hold.version < version)
    if (next !== undefined) yield `holder: ${op} has taken effect after ${next.host.name} got the lock`
  }
  const tokens = holds.filter(({ of }) => of === "lock").map(({ rank }) => rank)
  if (new Set(tokens).size < tokens.length) yield "holder: two holders had the same token"
}

/** Each item ends in one place: with the caller of a `poll`, with a handler that has succeeded, or in the queue. */
function* items(ledger: Ledger): Generator<string> {
  const { calls, holds, left } = ledger
  const polls = calls.filter(({ op }) => op.includes("poll"))
  const lost: Array<string> = []
  for (const offer of calls.filter(({ op }) => op.includes("offer"))) {
    const { op, outcome } = offer
    const copies = [...polls.map(({ result }) => result), ...left].filter((item) => item === op).length
    const runs = holds.filter(({ of }) => of === op)
    const last = Math.max(...runs.map(({ rank }) => rank))
    if (copies > 1) yield `outcome: ${op} is in ${copies} places`
    if (outcome !== "ok" && !mayHaveWritten(offer, ledger) && copies + runs.length > 0)
      yield `outcome: ${op} has taken effect, but its caller was told ${outcome}`
    if (outcome === "ok" && copies === 0 && !runs.some((run) => run.rank === last && run.outcome === "succeeded"))
      lost.push(op)
  }
  // An interrupted `poll` has taken nothing, unless its client has logged that it does not know. Without a lease,
  // only the client can requeue the item, and it may never reach a server again.
  const ended = polls.filter(({ outcome }) => outcome !== "interrupted")
  const unknown = ended.filter((poll) => mayHaveWritten(poll, ledger)).length + ledger.unconfirmedRequeues
  if (lost.length > unknown) yield `outcome: ${lost.join(", ")} got lost, with ${unknown} unknown takes`
}

/** A stream has each change once and in order, apart from those in its gaps. */
function* stream(
  { cell, client, seen }: Following,
  writes: ReadonlyArray<Write>,
  recentCommits: number
): Generator<string> {
  const name = `stream: the changes of ${cell} at ${client}`
  let next = 0
  for (const element of seen) {
    if ("op" in element) {
      const due = writes[next++]
      if (due?.op !== element.op || due.version !== element.version)
        return yield `${name} have ${element.op} where ${due?.op} is due`
      continue
    }
    const { from, to } = element
    if (to - from <= recentCommits) yield `${name} have a gap from ${from} to ${to}, which the store still had`
    if (from < (writes[next - 1]?.version ?? 0) - 1) yield `${name} have a gap from ${from}, before their last change`
    if (from >= (writes[next]?.version ?? Infinity)) return yield `${name} skip ${writes[next]!.op} before a gap`
    while (next < writes.length && writes[next]!.version <= to) next++
  }
  if (next < writes.length) yield `${name} end without ${writes[next]!.op}`
}

/** A live query shows only states of the store, never goes back, and ends with the last one. */
function* queries({ queries, writes }: Ledger): Generator<string> {
  for (const { client, of, shown } of queries) {
    const states = ["", ...writes[of].flatMap(({ key, op }) => (of === "account" || key === 0 ? [op] : []))]
    let at = 0
    for (const op of shown)
      if ((at = states.indexOf(op, at)) < 0) return yield `stream: the query of ${client} shows "${op}" out of order`
    if (shown.at(-1) !== states.at(-1)) yield `stream: the query of ${client} ends without ${states.at(-1)}`
  }
}

export const checkStreams = (ledger: Ledger, recentCommits: number): ReadonlyArray<string> => [
  ...ledger.streams.flatMap((each) => [...stream(each, ledger.writes[each.cell], recentCommits)]),
  ...queries(ledger)
]

export const checkCalls = (ledger: Ledger): ReadonlyArray<string> => [
  ...outcomes(ledger),
  ...order(ledger),
  ...removals(ledger),
  ...fences(ledger),
  ...items(ledger)
]
