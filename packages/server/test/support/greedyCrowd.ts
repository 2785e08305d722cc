/** Keeps greedy connections open, as a child process. Reopens each one that the server closes. */
import { setTimeout } from "node:timers/promises"
import { greeds, visitGreedily } from "./greedy.ts"

const [port, count, ...names] = process.argv.slice(2)

process.on("disconnect", () => process.exit())
process.send!("ready")
let closings = 0
process.once("message", () => process.send!(closings))

const keepVisiting = async (index: number) => {
  const greed = greeds[names[index % names.length] as keyof typeof greeds]
  for (; ; closings++) {
    const { closed } = await visitGreedily(Number(port), greed, 1000, `192.0.2.${index % 4}`)
    await closed
    await setTimeout(1000)
  }
}

for (let index = 0; index < Number(count); index++) {
  void keepVisiting(index)
  await setTimeout(1)
}
