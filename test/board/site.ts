/** Two servers of the board on one file, behind nginx. They end with the test. */
import * as fs from "node:fs"
import { join } from "node:path"
import { ManagedRuntime } from "effect"
import { build } from "esbuild"
import { onTestFinished } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Store } from "@weft/domain"
import { freePort, Running, temporaryDirectory, until } from "../../packages/backends/test/services/kit.ts"
import { configureNginx, serverOfGuide } from "../pages/nginx.ts"

const html = `<!doctype html><link rel="icon" href="data:,"><main></main><script type="module" src="/main.js"></script>`

/** nginx serves the page itself, and forwards the WebSockets as the guide says. */
const serverBlock = (port: number) => `
types { text/html html; text/javascript js; }
server {
  listen 127.0.0.1:${port};
  root web;
  location /weft ${/location \/ (\{.*?\})/s.exec(serverOfGuide())![1]}
}`

export const startSite = async () => {
  const home = temporaryDirectory("board")
  const path = join(home, "board.weft")
  const store = ManagedRuntime.make(Store.layer(FileBackend.layer({ path })))
  const byPort = new Map<number, Running>()
  onTestFinished(async () => {
    await Promise.all([store.dispose(), ...Array.from(byPort.values(), (each) => each.end())])
    fs.rmSync(home, { recursive: true, force: true })
  })
  const start = async (port: number, route: string, program: string, args: ReadonlyArray<string>) => {
    const running = new Running(program, args, home)
    byPort.set(port, running)
    await until(program, async () => (await fetch(`http://127.0.0.1:${port}${route}`)).ok || undefined, 170, running)
  }
  const serve = (port: number, release: number) =>
    start(port, "/ready", process.execPath, [
      join(import.meta.dirname, "serverWorker.ts"),
      `${release}`,
      `${port}`,
      path
    ])

  const [port, ...ports] = [await freePort(), await freePort(), await freePort()]
  await build({
    entryPoints: [join(import.meta.dirname, "web", "main.tsx")],
    bundle: true,
    minify: true,
    outdir: join(home, "web")
  })
  fs.writeFileSync(join(home, "web", "index.html"), html)
  await Promise.all(ports.map((each) => serve(each, 1)))
  await start(port, "/", "nginx", configureNginx(home, ports, serverBlock(port)))

  /** Replaces one server after the other. The first shuts down, and the second is killed. */
  const deploy = async (release: number) => {
    for (const each of ports) {
      await byPort.get(each)!.end(each === ports[0] ? "SIGTERM" : "SIGKILL")
      await serve(each, release)
    }
  }
  return { deploy, port, run: store.runPromise }
}
