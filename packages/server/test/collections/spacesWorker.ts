/** A module for `weft serve`. The wall clock of the server is ahead by the milliseconds in a file beside its store. */
import * as fs from "node:fs"

// oxlint-disable-next-line import/no-default-export -- `weft serve` takes an API as the default export
export { spaces as default } from "../support/suiteSpaces.ts"

const file = `${process.env["WEFT_STORE"]!.slice("file:".length)}.ahead`
const { now } = Date
Date.now = () => now() + Number(fs.readFileSync(file, "utf8"))
