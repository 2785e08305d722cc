/**
 * Finds public operations whose docstring lacks a part. An operation is an exported constant, or a member of an exported
 * interface, whose declared result is an Effect, a Stream or a Layer.
 */
import { type Node, parseSync } from "oxc-parser"
import type { Source } from "../files.ts"

/** The files that declare public operations, under `packages`. */
const publicFiles = [
  /domain\/src\/(collections|jobs)\/(\w+\/)?(D[A-Z]\w+|\w+Types)/,
  /domain\/src\/admin\/(Catalog|migrate\/Migrations|backup\/Backup)/,
  /domain\/src\/(transaction\/(Tx|Store|Namespaces|View)|partitions\/Partitions)/,
  /domain\/src\/(locks\/(Lock|LockTree|StoreLock|FenceVerifier)|coordination\/Coordination(Types)?)/,
  /tuplespace\/src\/TupleSpace|raft\/src\/(Replicated|Locks)/,
  /backends\/src\/(\w+Backend|Backends|PostgresTx)|server\/src\/([A-Z]\w+|client\/RemoteBackend)/
].map(({ source }) => new RegExp(`^packages/(${source})\\.ts$`))

/** Returns the types that a declaration has, or that its calls return. */
const resultsOf = (node: Node | null | undefined): ReadonlyArray<Node> => {
  if (node === null || node === undefined) return []
  if (node.type === "TSTypeReference") return [node]
  if (node.type === "TSTypeLiteral") return node.members.flatMap(resultsOf)
  if (node.type === "VariableDeclarator") return [...resultsOf(node.id), ...resultsOf(node.init)]
  if ("returnType" in node) return resultsOf(node.returnType)
  return "typeAnnotation" in node ? resultsOf(node.typeAnnotation) : []
}

/** Returns the parts that an operation with this result lacks. Its interface may state its errors and conflicts. */
const missingParts = (path: string, result: string, own: string, shared: string): ReadonlyArray<string> => {
  const all = `${own}\n${shared}`
  const isSetup = result.startsWith("Layer") || /^packages\/(backends|server)\//.test(path)
  const parts = {
    "its result": /^[\s*]*[^\s*-]/.test(own),
    "- Errors:": !result.includes("Error") || /- Errors: |\b[Ff]ails\b[^.]*`[A-Z]/.test(all),
    "- Conflicts:": isSetup || all.includes("- Conflicts: "),
    "- Cost:": own.includes("- Cost: ")
  }
  return Object.entries(parts).flatMap(([part, isThere]) => (isThere ? [] : [part]))
}

/** Returns one line for each operation of a file whose docstring is incomplete. */
export const incompleteDocstrings = ({ path, text }: Source): ReadonlyArray<string> => {
  if (!publicFiles.some((files) => files.test(path))) return []
  const { comments, program } = parseSync(path, text)
  const docstringOf = ({ start }: Node): string => {
    const comment = comments.findLast(({ end }) => end <= start)
    return comment?.value.startsWith("*") === true && text.slice(comment.end, start).trim() === "" ? comment.value : ""
  }
  const check = (operation: Node, own: string, shared: string): ReadonlyArray<string> => {
    const result = resultsOf(operation)
      .map(({ end, start }) => text.slice(start, end))
      .find((type) => /^(Effect|Stream|Layer)\./.test(type))
    const missing = result === undefined ? [] : missingParts(path, result, own, shared)
    const line = text.slice(0, operation.start).split("\n").length
    return missing.length === 0 ? [] : [`${path}:${line} the docstring of this operation lacks: ${missing.join(" ")}`]
  }
  return program.body.flatMap((statement) => {
    const declaration = statement.type === "ExportNamedDeclaration" ? statement.declaration : null
    const docstring = docstringOf(statement)
    if (declaration?.type === "VariableDeclaration") {
      return declaration.declarations.flatMap((constant) => check(constant, docstring, ""))
    }
    // The functions in options are the caller's.
    if (declaration?.type !== "TSInterfaceDeclaration" || declaration.id.name.endsWith("Options")) return []
    return declaration.body.body.flatMap((member) => check(member, docstringOf(member), docstring))
  })
}
