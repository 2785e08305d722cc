/** Evaluates Weft's packages again in this process, as bundlers such as Next.js do. */
import { registerHooks } from "node:module"
import { weftVersion } from "@weft/domain/internal/copies"
import type * as FileBackend from "@weft/backends/FileBackend"
import type * as Domain from "@weft/domain"
import type * as Coordination from "@weft/domain/Coordination"
import type * as Lock from "@weft/domain/Lock"
import type * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type * as Client from "@weft/server/Client"
import type * as Collections from "@weft/server/Collections"
import type * as Tuples from "@weft/tuplespace"

export interface Copy {
  /** Modules that are loaded under one name belong to one copy. */
  readonly name: string
  /** Whether Effect is evaluated again, too. */
  readonly withEffect?: boolean
  /** Makes it a copy of another version. */
  readonly version?: string
  /** The test suites of this copy import these modules from the original. */
  readonly suitesBorrow?: RegExp
}

const packages = new URL("../../packages/", import.meta.url).href

const isSource = (url: string): boolean => /^\w+\/src\//.test(url.slice(packages.length))

/** Imports a module of a copy. Other imports of this process are not affected. */
export const loadCopy = async <Module>(copy: Copy, specifier: string): Promise<Module> => {
  const query = `?copy=${copy.name}`
  let hasBorrowed = false
  const isCopied = (url: string, parent: string): boolean => {
    if (url.includes("/node_modules/")) return copy.withEffect === true && /\/node_modules\/@?effect\//.test(url)
    const isBorrowed = !isSource(parent) && copy.suitesBorrow?.test(url) === true
    hasBorrowed ||= isBorrowed
    return url.startsWith(packages) && !isBorrowed
  }
  const hooks = registerHooks({
    resolve(specifier, context, next) {
      const found = next(specifier, context)
      const parent = context.parentURL ?? ""
      return parent.endsWith(query) && isCopied(found.url, parent) ? { ...found, url: found.url + query } : found
    },
    load(url, context, next) {
      const loaded = next(url, context)
      if (copy.version === undefined || !url.endsWith(`/backend/copies.ts${query}`)) return loaded
      return { ...loaded, source: String(loaded.source).replace(`"${weftVersion}"`, `"${copy.version}"`) }
    }
  })
  try {
    const module = await import(import.meta.resolve(specifier) + query)
    // The suite would pass with a single copy, too.
    if (copy.suitesBorrow !== undefined && !hasBorrowed) throw new Error(`${specifier} has borrowed no module`)
    return module
  } finally {
    hooks.deregister()
  }
}

/** Imports the main modules of a copy. */
export const loadWeft = async (copy: Copy) => ({
  ...(await loadCopy<typeof Domain>(copy, "@weft/domain")),
  Lock: await loadCopy<typeof Lock>(copy, "@weft/domain/Lock"),
  Coordination: await loadCopy<typeof Coordination>(copy, "@weft/domain/Coordination"),
  MemoryBackend: await loadCopy<typeof MemoryBackend>(copy, "@weft/domain/internal/MemoryBackend"),
  // The public module would import the store after the hooks are gone, and so get the original.
  FileBackend: await loadCopy<typeof FileBackend>(copy, `${packages}backends/src/FileBackend.ts`),
  Tuples: await loadCopy<typeof Tuples>(copy, "@weft/tuplespace"),
  Collections: await loadCopy<typeof Collections>(copy, "@weft/server/Collections"),
  Client: await loadCopy<typeof Client>(copy, "@weft/server/Client")
})

/** A copy as Next.js makes it. */
export const second: Copy = { name: "second", withEffect: true }
