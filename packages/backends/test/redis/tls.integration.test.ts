/** The Redis store over TLS (`rediss://`): certificates, passwords, server names (SNI), Sentinels and clusters. */
import type { AddressInfo } from "node:net"
import { createServer } from "node:tls"
import { createClient } from "redis"
import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import { builtIn } from "../../src/BackendRegistry.ts"
import type * as RedisBackend from "../../src/RedisBackend.ts"
import { certificate, withoutOpenssl } from "../services/certificate.ts"
import { freePort } from "../services/kit.ts"
import { withoutRedis } from "../services/redis.ts"
import { Client, open, sentinelOf, serverOf } from "./support.ts"
import { describeUnless } from "../services/describeUnless.ts"

const without = withoutRedis() ?? withoutOpenssl()

describeUnless(without, "Redis over TLS", () => {
  it.live("the server's certificate, the client's, the user and the password are checked", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const { cert, certFile, key, keyFile } = yield* certificate
        const port = yield* Effect.promise(freePort)
        yield* serverOf({
          "tls-port": port,
          "tls-cert-file": certFile,
          "tls-key-file": keyFile,
          "tls-ca-cert-file": certFile,
          user: "ada on >s3cret/ ~* &* +@all"
        })
        const tls = { ca: cert, cert, key }
        const url = `rediss://ada:s3cret%2F@127.0.0.1:${port}`
        const client = yield* open({ url, tls })
        yield* client.set("a", "1")

        const named = yield* Layer.build(builtIn.layer({ _tag: "rediss", url, tls } as { readonly _tag: string }))
        assert.strictEqual(yield* new Client(yield* Effect.provide(Backend, named)).get("a"), "1")

        const refused = (options: RedisBackend.Options) =>
          Effect.map(Effect.flip(open(options)), ({ message }) => {
            assert.notInclude(message, "s3cret")
            return message
          })
        const unknown = /^Denied: The certificate for the Redis server .* is not accepted .*Nothing was read or written/
        assert.match(yield* refused({ url }), unknown)
        assert.match(yield* refused({ url: url.replace("127.0.0.1", "localhost"), tls }), unknown)
        assert.match(yield* refused({ url, tls: { ca: cert } }), unknown)
        assert.match(yield* refused({ url: url.replace("s3cret", "wrong"), tls }), /^Denied: .* refuses this user/)
      })
    )
  )

  it.live("the advice of each error about a certificate works, for a URL and for a client", () =>
    Effect.gen(function* () {
      const { cert, certFile, key, keyFile } = yield* certificate
      const port = yield* Effect.promise(freePort)
      const files = { "tls-cert-file": certFile, "tls-key-file": keyFile, "tls-ca-cert-file": certFile }
      yield* serverOf({ ...files, "tls-port": port })
      const url = `rediss://localhost:${port}`
      const outcome = (options: RedisBackend.Options) =>
        Effect.match(Effect.scoped(open(options)), { onSuccess: () => "opened", onFailure: ({ message }) => message })
      const steps = [
        ["tls.ca=FILE", `tls.ca=${certFile}`, "set ca in", { ca: cert }],
        ["serverName=NAME", "serverName=db.example", "set servername in", { servername: "db.example" }],
        ["tls.cert=FILE", `tls.cert=${certFile}&tls.key=${keyFile}`, "set cert and key in", { cert, key }]
      ] as const
      const [query, socket] = [["namespace=a"], { tls: true } as const]
      const both = () =>
        Effect.all([outcome({ url: `${url}?${query.join("&")}` }), outcome({ client: createClient({ url, socket }) })])
      const [ofUrl, ofClient] = yield* both()
      assert.include(ofUrl, "tls.rejectUnauthorized=false")
      assert.include(ofClient, "rejectUnauthorized: false")
      for (const [urlAdvice, setting, clientAdvice, option] of steps) {
        const [ofUrl, ofClient] = yield* both()
        assert.include(ofUrl, urlAdvice)
        assert.include(ofClient, clientAdvice)
        query.push(setting)
        Object.assign(socket, option)
      }
      assert.deepStrictEqual(yield* both(), ["opened", "opened"])

      const unverified = `${url}?tls.rejectUnauthorized=false`
      yield* Layer.build(builtIn.layer(`${unverified}&${steps[2][1]}`))
      assert.strictEqual(yield* outcome({ url: unverified, tls: { cert, key } }), "opened")
      const client = createClient({ url, socket: { tls: true, rejectUnauthorized: false, cert, key } })
      assert.strictEqual(yield* outcome({ client }), "opened")
      assert.include(yield* outcome({ url: unverified, tls: { ca: cert } }), "Leave one of them out")
      assert.include(yield* outcome({ url: unverified.replace("rediss", "redis") }), "does not encrypt")
    })
  )

  it.live("SNI is the host of the address, or serverName, but never an IP address", () =>
    Effect.gen(function* () {
      const { cert, key } = yield* certificate
      const names: Array<string> = []
      // Nobody trusts the certificate, so each handshake fails.
      const proxy = createServer({
        cert,
        key,
        SNICallback: (name, done) => {
          names.push(name)
          done(null)
        }
      })
      yield* Effect.acquireRelease(
        Effect.callback<void>((resume) => void proxy.listen(0, () => resume(Effect.void))),
        () => Effect.sync(() => proxy.close())
      )
      const { port } = proxy.address() as AddressInfo
      const sentTo = (address: string) =>
        Effect.map(Effect.flip(open({ url: `rediss://${address}` })), () => [...new Set(names.splice(0))])
      assert.deepStrictEqual(yield* sentTo(`localhost:${port}`), ["localhost"])
      assert.deepStrictEqual(yield* sentTo(`127.0.0.1:${port}?serverName=db.example`), ["db.example"])
      assert.deepStrictEqual(yield* sentTo(`127.0.0.1:${port}`), [])
      // This comes last, because a further handshake with a Sentinel may arrive after the failure.
      assert.deepStrictEqual(yield* sentTo(`localhost:${port}?sentinel=main`), ["localhost"])
    })
  )

  it.live("Sentinels and the nodes of a cluster use TLS, too", () =>
    Effect.gen(function* () {
      const { cert, certFile, key, keyFile } = yield* certificate
      const tls = { ca: cert, cert, key }
      const files = { "tls-cert-file": certFile, "tls-key-file": keyFile, "tls-ca-cert-file": certFile }
      const [port, sentinelPort, nodePort, busPort] = yield* Effect.replicateEffect(Effect.promise(freePort), 4)
      yield* serverOf({ ...files, "tls-port": port! })
      const lines = Object.entries({ ...files, "tls-port": sentinelPort, "tls-replication": "yes" })
      const sentinel = yield* sentinelOf(
        { port: port! },
        lines.map((line) => line.join(" "))
      )
      const client = yield* open({ url: `rediss://localhost:${sentinelPort}?sentinel=main&serverName=db.example`, tls })
      yield* client.set("a", "1")
      const mixed = yield* open({ url: `rediss://127.0.0.1:${sentinel.port}?sentinel=main&sentinelTls=false`, tls })
      assert.strictEqual(yield* mixed.get("a"), "1")

      const node = yield* serverOf({
        ...files,
        "tls-port": nodePort!,
        "tls-cluster": "yes",
        "cluster-enabled": "yes",
        "cluster-port": busPort!,
        "cluster-announce-hostname": "localhost",
        "cluster-preferred-endpoint-type": "hostname"
      })
      yield* Effect.promise(() => node.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16_383))
      // The certificate is not valid for the name that the node announces.
      yield* (yield* open({ url: `rediss://localhost:${nodePort}?serverName=db.example`, tls })).set("a", "1")
    })
  )

  it.live("an invalid address is refused before anything is sent", () =>
    Effect.forEach(["redis:", "http://127.0.0.1", "redis://ada:s3cret@:x"], (url) =>
      Effect.map(Effect.flip(Effect.scoped(open({ url }))), ({ message }) => {
        assert.match(message, /^InvalidInput: .*Nothing was opened/)
        assert.notInclude(message, "s3cret")
      })
    )
  )
})
