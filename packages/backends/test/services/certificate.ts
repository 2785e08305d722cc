/** Makes a certificate for a server of a test. */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { Effect } from "effect"
import { missing, temporaryDirectory } from "./kit.ts"

/** Why tests that need a certificate are skipped. */
export const withoutOpenssl = (): string | undefined => missing({ program: "openssl", packages: ["openssl"] })

/** A self-signed certificate for 127.0.0.1 and db.example, and its key. */
export const certificate = Effect.map(
  Effect.acquireRelease(
    Effect.sync(() => temporaryDirectory("tls")),
    (directory) => Effect.sync(() => fs.rmSync(directory, { recursive: true }))
  ),
  (directory) => {
    const [keyFile, certFile] = [path.join(directory, "key.pem"), path.join(directory, "cert.pem")]
    const kind = ["-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"]
    const name = ["-subj", "/CN=weft", "-addext", "subjectAltName=IP:127.0.0.1,DNS:db.example"]
    execFileSync("openssl", ["req", ...kind, ...name, "-keyout", keyFile, "-out", certFile], { stdio: "ignore" })
    return { keyFile, certFile, key: fs.readFileSync(keyFile, "utf8"), cert: fs.readFileSync(certFile, "utf8") }
  }
)
