/** Runs API Extractor on the declarations of the built packages. Writes to `dist/api`. */
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { basename, join } from "node:path"
import { CompilerState, Extractor, ExtractorConfig, ExtractorLogLevel } from "@microsoft/api-extractor"
import { packageNames, staged } from "../build.ts"
import { root } from "../files.ts"
import { publicModules } from "./modules.ts"

const work = join(root, "dist", "api")
const copies = join(work, "packages")

const compilerOptions = { module: "nodenext", target: "esnext", strict: true, skipLibCheck: true, types: ["node"] }

/** Our docstrings are Markdown, and have no release tags. */
const silent = { default: { logLevel: ExtractorLogLevel.None } }

/** API Extractor takes one entry point for a package. This one exports each public module as a namespace. */
const writeEntryPoint = (name: string): string => {
  const file = join(copies, name, "dist", "modules.d.ts")
  const lines = publicModules()
    .filter(({ home }) => home === name)
    .map(({ path, source }) => `export * as ${basename(path)} from "${source.replace(/ts$/, "js")}"\n`)
  writeFileSync(file, lines.join(""))
  return file
}

const configOf = (name: string): ExtractorConfig => {
  const entryPoint = writeEntryPoint(name)
  return ExtractorConfig.prepare({
    configObject: {
      projectFolder: root,
      mainEntryPointFilePath: entryPoint,
      newlineKind: "lf",
      compiler: { overrideTsconfig: { compilerOptions, files: [entryPoint] } },
      // Many options, and the fields of all errors, are in types that no module exports.
      apiReport: { enabled: true, includeForgottenExports: true, reportFolder: work, reportTempFolder: work },
      messages: { extractorMessageReporting: silent, tsdocMessageReporting: silent }
    },
    configObjectFullPath: undefined,
    packageJsonFullPath: join(copies, name, "package.json")
  })
}

/** Returns the report of each package, by the name of its folder. */
export const extractReports = (): ReadonlyMap<string, string> => {
  rmSync(work, { recursive: true, force: true })
  cpSync(staged, copies, { recursive: true, filter: (path) => !/\.(js|map)$/.test(path) })
  // Otherwise the packages would find each other's sources, and not their declarations.
  mkdirSync(join(work, "node_modules"))
  symlinkSync(copies, join(work, "node_modules", "@weft"), "junction")
  const configs = packageNames().map(configOf)
  // One compiler serves all packages, because reading Effect's types takes most of the time.
  const additionalEntryPoints = configs.map((config) => config.mainEntryPointFilePath)
  const compilerState = CompilerState.create(configs[0]!, { additionalEntryPoints })
  return new Map(
    configs.map((config) => {
      const name = basename(config.packageFolder!)
      const { succeeded } = Extractor.invoke(config, {
        compilerState,
        localBuild: true,
        messageCallback: (message) => void (message.handled = message.logLevel !== ExtractorLogLevel.Error)
      })
      if (!succeeded) throw new Error(`API Extractor has failed on @weft/${name}.`)
      return [name, readFileSync(config.reportTempFilePath, "utf8")]
    })
  )
}
