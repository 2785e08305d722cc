/** The terms that several files still define. Each needs a better name, or a single home. Never add one. */
export const termsToRename: ReadonlyArray<string> = `
  absent, arrival, block, bulk load, cached form, challenge, check, child, children, chunk, class, control, credit,
  death, declaration, decline, digest, entry, exit, external transaction, fast path, fault, fence, fingerprint,
  first position, flaw, flow, flush, follower, forget, front, function, gap, gate, generation, guard, head, held,
  history, hold, hole, id cell, inbox, item, label, late, layout, lease, line, locator, long, lost, mask, member,
  mode, mover, name, next, node, nonce, notice, open, origin, owner, pair, parent, path, pending, period,
  position, private, probe, program, reader, receipt, relay, reminder, report, reservation, reserve, retired, rollup,
  row, run, schedule, scheduler, seal, selector, serial, set, set aside, settled, shard, share, signature, simple,
  span, speculative row, stale flag, stall, stamp, step, subject, suffix, suspect, sweep, tag, target, template, tick,
  ticket, total, verdict, viewer, witness, work`
  .split(",")
  .map((term) => term.trim())
