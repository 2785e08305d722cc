/** Servers on free ports. */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Context, Effect, Layer } from "effect"
import { HttpRouter, HttpServer } from "effect/http"

export const portOf = ({ address }: { readonly address: object }) => (address as { readonly port: number }).port

/** Serves routes, and returns their host and port. */
export const http = <E, R>(routes: Layer.Layer<never, E, R>) =>
  HttpRouter.serve(routes, { disableLogger: true, disableListenLog: true }).pipe(
    Layer.provideMerge(NodeHttpServer.layer(createServer, { host: "127.0.0.1", port: 0 })),
    Layer.build,
    Effect.map((context) => `127.0.0.1:${portOf(Context.get(context, HttpServer.HttpServer))}`)
  )
