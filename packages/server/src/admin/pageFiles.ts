/** The files of the web page, with their paths and content types. `Page.ts` serves them. */
import * as Effect from "effect/Effect"
import { builtPage } from "./builtPage.ts"

interface PageFile {
  readonly path: "/" | "/page.js"
  readonly contentType: string
  readonly text: string
}

/** The files to serve. */
export const pageFiles: Effect.Effect<ReadonlyArray<PageFile>> = Effect.map(
  Effect.promise(builtPage),
  ({ html, script }) => [
    { path: "/", contentType: "text/html; charset=utf-8", text: html },
    { path: "/page.js", contentType: "text/javascript; charset=utf-8", text: script }
  ]
)
