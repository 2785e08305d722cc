#!/usr/bin/env node
/** The command of the root package. npm gives a project no command of a bundled package. */
await import("@weft/server/weft")
