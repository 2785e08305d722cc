/**
 * Follows the sections of docs/operations/run-books.md. A line `a$ COMMAND` of a `console` block runs on
 * the machine `a`. It must succeed, and print the lines below it, among others. `…` stands for any text.
 */
import { randomInt } from "node:crypto"
import * as fs from "node:fs"
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import { assert } from "vitest"
import { type Machine, machine } from "./machine.ts"

/** Returns the text under a heading of a page in docs/operations. */
export const sectionOf = (page: string, heading: string): string =>
  fs
    .readFileSync(path.join(import.meta.dirname, "../../../../docs/operations", page), "utf8")
    .split(/^## /m)
    .find((section) => section.startsWith(`${heading}\n`)) ?? ""

/** An operator repeats these commands until they print the output in the run book. */
const onlyLooks = /^weft (status|member list)\b/

const stepsOf = (section: string) =>
  Array.from(section.matchAll(/```console\n(.*?)```/gs), ([, block]) => block!.trim().split(/\n *(?=\w+\$ )/))
    .flat()
    .map((step) => {
      const [first, ...expected] = step.split("\n")
      const [, name, command] = /^(\w+)\$ (.+)$/.exec(first!)!
      return { name: name!, command: command!, expected }
    })

const patternOf = (line: string): RegExp => {
  const escaped = line.trim().replace(/[$()*+.?[\\\]^{|}]/g, "\\$&")
  return new RegExp(`^ *${escaped.replace(/ +…$/, "…").replace(/ +/g, " +").replaceAll("…", ".*")} *$`, "m")
}

/** Runs the commands of a text. `on` returns the machine of a name. */
export const followSteps = Effect.fnUntraced(function* (text: string, on: (name: string) => Effect.Effect<Machine>) {
  const steps = stepsOf(text)
  assert.isNotEmpty(steps, "the section is missing, or has no commands")
  for (const { command, expected, name } of steps) {
    const isRight = (output: string) => expected.every((line) => patternOf(line).test(output))
    const { run, runUntil } = yield* on(name)
    const { exitCode, output } = yield* onlyLooks.test(command) ? runUntil(command, isRight) : run(command)
    assert.isTrue(exitCode === 0 && isRight(output), `${name}$ ${command}\n${output}`)
  }
})

/**
 * The machines of the run book. Their addresses `10.0.x.y` are mapped to a random loopback network, which Linux has
 * without any setup. So the ports stay as they are written, and collide with no other test.
 */
export const site = Effect.gen(function* () {
  const scope = yield* Effect.scope
  const network = `127.${randomInt(1, 255)}.`
  const subnet = randomInt(0, 250)
  const local = (text: string) => text.replace(/\b10\.0\.(\d)\./g, (_, own) => `${network}${subnet + Number(own)}.`)
  const machines = new Map<string, Machine>()
  const on = Effect.fnUntraced(function* (name: string) {
    if (!machines.has(name)) machines.set(name, yield* Scope.provide(machine(name), scope))
    return machines.get(name)!
  })
  const follow = (heading: string) => followSteps(local(sectionOf("run-books.md", heading)), on)
  return { follow, local, on }
})
