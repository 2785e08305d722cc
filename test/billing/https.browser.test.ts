/** The billing service as it is deployed: under a name of its own, over HTTPS, behind nginx as the guide configures it. */
import * as fs from "node:fs"
import { dirname, join } from "node:path"
import { Effect, Exit, Scope } from "effect"
import { expect, it, onTestFinished } from "vitest"
import { invoices } from "../../apps/billing/src/data.ts"
import { certificate, withoutOpenssl } from "../../packages/backends/test/services/certificate.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { freePort, missing, Running, until } from "../../packages/backends/test/services/kit.ts"
import { configureNginx, serverOfGuide } from "../pages/nginx.ts"
import { pay, shows } from "./payments.ts"
import { ada, inPortal, invoiceOf, polling, type Portal } from "./portal.ts"

const host = "billing.example"
const token = "a-token-of-the-operator"

/** Only the port differs from the guide. nginx finds the certificate beside its configuration. */
const startNginx = async (port: number, appPort: number) => {
  const scope = Scope.makeUnsafe()
  const home = dirname((await Effect.runPromise(Scope.provide(certificate, scope))).certFile)
  const server = serverOfGuide().replace("listen 443", `listen 127.0.0.1:${port}`)
  expect(server).toContain(`${port} ssl`)
  const nginx = new Running("nginx", configureNginx(home, [appPort], server), home)
  onTestFinished(() => nginx.end().then(() => Effect.runPromise(Scope.close(scope, Exit.void))))
  // nginx writes this file once it listens.
  await until("nginx", async () => fs.existsSync(join(home, "nginx.pid")) || undefined, 170, nginx)
}

const suite = ({ open, run, serve }: Portal) =>
  it("a customer and an operator log in, work, and log out", async () => {
    const port = await freePort()
    const site = `https://${host}:${port}`
    const service = await serve({ PUBLIC_URL: site, DASHBOARD_TOKEN: token })
    await startNginx(port, service.port)
    await run(invoices.set(1, invoiceOf(ada, 4200)))
    const { follow, press, see, tab } = await open({ ignoreHTTPSErrors: true })
    const cookies = async () => (await tab.context().cookies()).map(({ httpOnly, secure }) => ({ httpOnly, secure }))

    await tab.goto(site)
    await tab.getByLabel("Email").fill("ada@example.com")
    await press("Send me a link")
    await see("Check your inbox")
    const link = /Log in at (\S+)\s/
    await expect.poll(service.log, polling).toMatch(link)
    await tab.goto(link.exec(service.log())![1]!)
    await press("Log in")
    await see("Ada, you owe $42.00")
    expect([tab.url(), await cookies()]).toEqual([`${site}/`, [{ httpOnly: true, secure: true }]])
    await pay(tab, 1)
    await shows(tab, 1, "paid")
    await press("Log out")
    await see("Send me a link")
    expect(await cookies()).toEqual([])

    expect((await tab.goto(`${site}/weft`))!.status()).toBe(200)
    await tab.getByLabel("Token").fill(token)
    await tab.keyboard.press("Enter")
    await follow("Data")
    await follow("customers")
    await see("ada@example.com")
    expect([tab.url().split("#")[0], await cookies()]).toEqual([`${site}/weft/`, [{ httpOnly: true, secure: true }]])
    await press("Log out")
    await tab.getByLabel("Token").waitFor()
    expect(await cookies()).toEqual([])
  })

describeUnless(missing({ program: "nginx", packages: ["nginx"] }) ?? withoutOpenssl(), "behind nginx", () =>
  inPortal("over HTTPS in Chromium", suite, {
    args: [`--host-resolver-rules=MAP ${host} 127.0.0.1`, "--no-proxy-server"]
  })
)
