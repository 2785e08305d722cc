/**
 * Finds the examples in docstrings, and public operations whose docstring lacks a part. An operation is an exported
 * constant, or a member of an exported interface, whose declared result is an Effect, a Stream or a Layer.
 */
import { basename } from "node:path"
import { type Comment, type Node, parseSync } from "oxc-parser"
import type { Source } from "../files.ts"
import { type Block, blocksOf } from "./blocks.ts"

/** The files that declare public operations, under `packages`. */
const publicFiles = [
  /domain\/src\/(data\/collections|work\/jobs)\/(\w+\/)?(D[A-Z]\w+|\w+Types)/,
  /domain\/src\/admin\/(Catalog|migrate\/Migrations|backup\/Backup)/,
  /domain\/src\/(stm\/Tx|stm\/store\/Store|tenants\/Tenants|data\/collections\/View|partitions\/Partitions)/,
  /domain\/src\/data\/(locks\/(Lock|LockTree|StoreLock|FenceVerifier)|coordination\/Coordination(Types)?)/,
  /tuplespace\/src\/TupleSpace|raft\/src\/(Replicated|Locks)/,
  /backends\/src\/(public\/\w+|Backends|PostgresTx)|server\/src\/[A-Z]\w+/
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

/** Returns the parts that an operation with this result lacks. Its interface may state its conflicts. */
const missingParts = (path: string, result: string, own: string, shared: string): ReadonlyArray<string> => {
  const isSetup = result.startsWith("Layer") || /^packages\/(backends|server)\//.test(path)
  const parts = {
    "its result": /^[\s*]*[^\s*-]/.test(own),
    "- Errors:": !result.includes("Error") || /- Errors: |\b[Ff]ails\b[^.]*`[A-Z]/.test(own),
    "- Conflicts:": isSetup || `${own}\n${shared}`.includes("- Conflicts: "),
    "- Cost:": own.includes("- Cost: ")
  }
  return Object.entries(parts).flatMap(([part, isThere]) => (isThere ? [] : [part]))
}

/** Returns the first signature of a constant or a member that has several. */
const firstOverloadOf = (node: Node | null | undefined): Node | undefined => {
  if (node === null || node === undefined) return undefined
  if (node.type === "ExportNamedDeclaration") return firstOverloadOf(node.declaration)
  if (node.type === "VariableDeclaration") return firstOverloadOf(node.declarations[0]?.id)
  if (node.type !== "TSTypeLiteral") return "typeAnnotation" in node ? firstOverloadOf(node.typeAnnotation) : undefined
  const signatures = node.members.filter(({ type }) => type === "TSCallSignatureDeclaration")
  return signatures.length > 1 ? signatures[0] : undefined
}

/** Returns the docstring that an editor shows at a call. If there are overloads, that is the one of the first signature. */
const docstringAtCall = (node: Node, text: string, comments: ReadonlyArray<Comment>): Comment | undefined => {
  const { start } = firstOverloadOf(node) ?? node
  const comment = comments.findLast(({ end }) => end <= start)
  return comment?.value.startsWith("*") === true && text.slice(comment.end, start).trim() === "" ? comment : undefined
}

/** Returns one line for each operation of a file whose docstring is incomplete. */
export const incompleteDocstrings = ({ path, text }: Source): ReadonlyArray<string> => {
  if (!publicFiles.some((files) => files.test(path))) return []
  const { comments, program } = parseSync(path, text)
  const docstringOf = (node: Node): string => docstringAtCall(node, text, comments)?.value ?? ""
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

export interface Example extends Block {
  /** What it documents: `Module.constant`, `Interface.member` or `Class.member`. Otherwise the module. */
  readonly operation: string
}

/** Returns the exported constants, and the members of exported interfaces and classes, each with its name. */
const declarationsOf = (module: string, statement: Node): ReadonlyArray<readonly [string, Node]> => {
  const declaration = statement.type === "ExportNamedDeclaration" ? statement.declaration : null
  if (declaration?.type === "VariableDeclaration") {
    return declaration.declarations.flatMap(({ id }) => ("name" in id ? [[`${module}.${id.name}`, statement]] : []))
  }
  if (declaration?.type !== "TSInterfaceDeclaration" && declaration?.type !== "ClassDeclaration") return []
  return declaration.body.body.flatMap((member) =>
    "key" in member && "name" in member.key ? [[`${declaration.id?.name}.${member.key.name}`, member]] : []
  )
}

/** Returns the code blocks that follow `@example` in the docstrings of a file, with the lines of that file. */
export const examplesOf = ({ path, text }: Source): ReadonlyArray<Example> => {
  if (!text.includes("* @example")) return []
  const { comments, program } = parseSync(path, text)
  const module = basename(path, ".ts")
  const names = new Map(
    program.body
      .flatMap((statement) => declarationsOf(module, statement))
      .map(([name, node]) => [docstringAtCall(node, text, comments), name])
  )
  return comments.flatMap((comment) => {
    const start = text.indexOf("* @example", comment.start)
    if (start === -1 || start > comment.end) return []
    const markdown =
      text.slice(0, start).replaceAll(/.+/g, "") + text.slice(start, comment.end).replaceAll(/^ *\* ?/gm, "")
    return blocksOf(path, markdown).map((block) => ({ ...block, operation: names.get(comment) ?? module }))
  })
}

/** Returns the public operations of a file that stream, run for ever, or say in their docstring that they wait. */
export const waitingOperations = ({ path, text }: Source): ReadonlyArray<string> => {
  if (!publicFiles.some((files) => files.test(path))) return []
  const { comments, program } = parseSync(path, text)
  const isWaiting = (node: Node): boolean => {
    const declaration = node.type === "ExportNamedDeclaration" ? node.declaration : node
    const results = resultsOf(declaration?.type === "VariableDeclaration" ? declaration.declarations[0] : declaration)
    const [description = ""] = docstringAtCall(node, text, comments)?.value.split(/- Cost:|@example/) ?? []
    const type = /\b(Waits|it waits|and waits|waiting for)\b/.test(description)
      ? /^(Stream|Effect)\./
      : /^(Stream\.|Effect\.Effect<\s*never)/
    return results.some(({ end, start }) => type.test(text.slice(start, end)))
  }
  return program.body
    .flatMap((statement) => declarationsOf(basename(path, ".ts"), statement))
    .flatMap(([name, node]) => (isWaiting(node) && !name.includes("Options.") ? [name] : []))
}

/** Returns the members of a file's exported interfaces that are operations, as `Interface.member`. */
export const memberOperations = (
  { path, text }: Source,
  isPublic: (name: string) => boolean
): ReadonlyArray<string> => {
  const isPublicFile = publicFiles.some((files) => files.test(path))
  const names = Array.from(text.matchAll(/^export interface (\w+)/gm), ([, name]) => name!)
  const wanted = names.filter((name) => !name.endsWith("Options") && (isPublicFile || isPublic(name)))
  if (wanted.length === 0) return []
  const isOperation = (member: Node) =>
    resultsOf(member).some(({ end, start }) => /^(Effect|Stream)\./.test(text.slice(start, end)))
  return parseSync(path, text)
    .program.body.flatMap((statement) => declarationsOf("", statement))
    .flatMap(([name, member]) => (wanted.includes(name.split(".")[0]!) && isOperation(member) ? [name] : []))
}
