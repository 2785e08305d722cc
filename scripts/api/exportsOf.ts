/** Finds the names that a source file exports, with their kinds. Follows re-exports, also into other packages of Weft. */
import { readFileSync } from "node:fs"
import { createRequire } from "node:module"
import { type Declaration, type ModuleExportName, type Node, parseSync, type Program } from "oxc-parser"

/** The kinds of each name. A name has two if it is both a value and a type. */
export type Names = Map<string, Set<string>>

type Entry = readonly [name: string, kind: string]

const kindOfNode: Partial<Record<string, string>> = {
  ClassDeclaration: "class",
  FunctionDeclaration: "value",
  TSDeclareFunction: "value",
  TSInterfaceDeclaration: "type",
  TSTypeAliasDeclaration: "type"
}

const nameOf = (name: ModuleExportName): string => (name.type === "Literal" ? name.value : name.name)

const declaredBy = (node: Declaration): ReadonlyArray<Entry> => {
  if (node.type === "VariableDeclaration") {
    return node.declarations.flatMap(({ id }) => boundBy(id).map((name): Entry => [name, "value"]))
  }
  const id = node.id?.type === "Identifier" ? node.id.name : "default"
  return [[id, kindOfNode[node.type] ?? "namespace"]]
}

const boundBy = (pattern: Node): ReadonlyArray<string> => {
  if (pattern.type === "Identifier") return [pattern.name]
  if (pattern.type === "ObjectPattern") return pattern.properties.flatMap(boundBy)
  if (pattern.type === "Property") return boundBy(pattern.value)
  throw new Error(`Can't list the names of a ${pattern.type}. Declare each name by itself.`)
}

/** Returns the kinds of a name of another module. The types among them, if only types are passed on. */
const kindsFrom = (file: string, source: string, name: string, onlyTypes: boolean): ReadonlyArray<string> => {
  if (!/^(\.|@weft\/)/.test(source)) return [onlyTypes ? "type" : "value"]
  const kinds = exportsOf(createRequire(file).resolve(source)).get(name)
  if (kinds === undefined) throw new Error(`${file}: "${source}" does not export ${name}.`)
  return onlyTypes ? ["type"] : [...kinds]
}

/** Returns the kinds of a name that the file declares or imports. */
const localKinds = (file: string, { body }: Program, name: string): ReadonlyArray<string> =>
  body.flatMap((statement) => {
    if (statement.type === "ImportDeclaration") {
      const found = statement.specifiers.find(({ local }) => local.name === name)
      if (found?.type !== "ImportSpecifier") return found === undefined ? [] : ["module"]
      const onlyTypes = statement.importKind === "type" || found.importKind === "type"
      return kindsFrom(file, statement.source.value, nameOf(found.imported), onlyTypes)
    }
    const node = statement.type === "ExportNamedDeclaration" ? statement.declaration : statement
    if (node === null || !isDeclaration(node)) return []
    return declaredBy(node).flatMap(([declared, kind]) => (declared === name ? [kind] : []))
  })

const isDeclaration = (node: Node): node is Declaration =>
  node.type in kindOfNode || node.type === "VariableDeclaration" || node.type === "TSModuleDeclaration"

const entriesOf = (file: string, program: Program, statement: Node): ReadonlyArray<Entry> => {
  if (statement.type === "ExportDefaultDeclaration") return [["default", "value"]]
  if (statement.type === "ExportAllDeclaration") {
    if (statement.exported !== null) return [[nameOf(statement.exported), "module"]]
    const all = exportsOf(createRequire(file).resolve(statement.source.value))
    return [...all].flatMap(([name, kinds]) => [...kinds].map((kind): Entry => [name, kind]))
  }
  if (statement.type !== "ExportNamedDeclaration") return []
  if (statement.declaration !== null) return declaredBy(statement.declaration)
  return statement.specifiers.flatMap(({ exportKind, exported, local }) => {
    const onlyTypes = statement.exportKind === "type" || exportKind === "type"
    const kinds =
      statement.source !== null
        ? kindsFrom(file, statement.source.value, nameOf(local), onlyTypes)
        : onlyTypes
          ? ["type"]
          : localKinds(file, program, nameOf(local))
    return kinds.map((kind): Entry => [nameOf(exported), kind])
  })
}

const known = new Map<string, Names>()

export const exportsOf = (file: string): Names => {
  const found = known.get(file)
  if (found !== undefined) return found
  const { program } = parseSync(file, readFileSync(file, "utf8"))
  const names: Names = new Map()
  for (const [name, kind] of program.body.flatMap((statement) => entriesOf(file, program, statement))) {
    names.set(name, (names.get(name) ?? new Set<string>()).add(kind))
  }
  known.set(file, names)
  return names
}
