import { Cron, Effect } from "effect"
import { expect, it } from "vitest"
import { DJobs } from "../../../../src/index.ts"

it.each([
  ["@daily", "01-09 00:00", "01-10 00:00"],
  [" @Weekends", "01-09 00:00", "01-10 00:00"],
  ["@monthly", "02-01 00:00", "03-01 00:00"],
  ["30 9 ? * THU", "01-14 09:30", "01-21 09:30"],
  ["0 30 9 1 JUL ?", "07-01 09:30", "07-01 09:30"],
  ["0 0 ? * MON#2", "01-11 00:00", "02-08 00:00"],
  ["0 0 * * 0#5", "01-31 00:00", "05-30 00:00"],
  [" 0 0 15 * WED ", "01-13 00:00", "01-15 00:00"],
  ["0 0 */10 * *", "01-11 00:00", "01-21 00:00"],
  ["0 0 * * */3", "01-09 00:00", "01-10 00:00"]
])("%s runs on %s and %s", (text, ...expected) => {
  const times = Cron.sequence(Effect.runSync(DJobs.cron(text, "UTC")), "2027-01-08T00:00Z")
  expect(expected.map(() => times.next().value!.toISOString().slice(5, 16).replace("T", " "))).toEqual(expected)
})

it.each([
  ["0 0 L * *", "`L`"],
  ["0 0 1,L * *", "`L`"],
  ["0 0 * * 5L", "`L`"],
  ["0 0 * * FRIL", "`L`"],
  ["0 0 15W * *", "`W`"],
  ["H * * * *", "`H`"],
  ["0 0 1 * 1#2", "`#`"],
  ["0 0 * * 1#2,3#1", "`#`"],
  ["0 0 * * 1#6", "`#`"],
  ["0 0 */2 * 1", "`*/`"],
  ["0 0 1 * */2", "`*/`"],
  ["@reboot", "@daily"],
  ["constructor", "has 1"],
  ["0 0 0 1 1 * 2030", "has 7"],
  ["61 * * * *", "59"]
])("%s is refused with %s", (text, named) => {
  const { message, reason } = Effect.runSync(Effect.flip(DJobs.cron(text, "UTC")))
  expect([reason._tag, message]).toEqual(["InvalidInput", expect.stringContaining(named)])
})
