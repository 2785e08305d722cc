/** The guide's recipes for promises and for Next.js let a running handler use the store after `SIGTERM`. */
import { execFile } from "node:child_process"
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { promisify } from "node:util"
import { assert, it } from "vitest"
import { root } from "../../scripts/files.ts"

const blocksOf = (page: string) =>
  Array.from(
    readFileSync(join(root, "docs", "guide", page), "utf8").matchAll(/^```ts(?: continues| sketch)?\n(.*?)^```/gms),
    ([, code]) => code!
  )

const fileOfNext = (name: string) => blocksOf("nextjs.md").find((code) => code.startsWith(`// ${name}\n`))!

/**
 * The handler sends `SIGTERM` to its own process. If the mail is for a customer, it then adds a second mail. The next
 * process must receive only the second mail.
 */
const sendWith = (add: string) => `
const add = ${add}
const send = async (to) => {
  console.log("mail to", to)
  await new Promise((resolve) => {
    process.once("SIGTERM", () => setImmediate(resolve))
    process.kill(process.pid, "SIGTERM")
  })
  if (to === "customer") await add({ to: "staff" })
  console.log("done")
}
if (process.argv[2] === "first") await add({ to: "customer" })
`

const recipes: Record<string, Record<string, string>> = {
  promises: {
    "weft.ts": blocksOf("async.md").join("\n"),
    "worker.ts": `import { addMail, startWorker, stop } from "./weft.ts"
      ${sendWith("addMail")}
      process.once("SIGTERM", stop)
      startWorker(({ to }) => send(to))`
  },
  "Next.js": {
    "lib/weft.ts": fileOfNext("lib/weft.ts"),
    "worker.ts": fileOfNext("worker.ts")
      .replace('"./lib/weft"', '"./lib/weft.ts"')
      .replace(/^const send = .*$/m, sendWith("(mail) => run(mails.add(mail))"))
  }
}

for (const [name, files] of Object.entries(recipes))
  it(`with the recipe for ${name}, a handler can use its store after SIGTERM`, async ({ onTestFinished }) => {
    // The files must be inside the repository, to find its packages.
    mkdirSync(join(root, "dist"), { recursive: true })
    const cwd = mkdtempSync(join(root, "dist", "graceful-end-"))
    onTestFinished(() => rmSync(cwd, { recursive: true }))
    for (const [path, code] of Object.entries(files)) {
      mkdirSync(dirname(join(cwd, path)), { recursive: true })
      writeFileSync(join(cwd, path), code)
    }
    const options = { cwd, env: { ...process.env, WEFT_STORE: "file:shop.weft" } }
    const outputOf = async (role: string) =>
      (await promisify(execFile)(process.execPath, ["worker.ts", role], options)).stdout
    assert.strictEqual(await outputOf("first"), "mail to customer\ndone\n")
    assert.strictEqual(await outputOf("next"), "mail to staff\ndone\n")
  })
