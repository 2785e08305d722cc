/** Applies an edit to the code of a workflow, with or without the marker that the guide asks for. */
import {
  type Block,
  type Code,
  type Edit,
  type Gap,
  handlerOf,
  is,
  isBefore,
  isNamed,
  type Node,
  nodesIn,
  sitesIn
} from "./Code.ts"

const [markerId, bugId] = [-1, -2]

export const replace = (nodes: Block, id: number, by: (node: Node) => Block): Block =>
  nodes.flatMap((node) =>
    node.id === id ? by(node) : { ...node, blocks: node.blocks.map((block) => replace(block, id, by)) }
  )

const insert = (body: Block, [parent, block, index]: Gap, ...nodes: Block): Block =>
  parent === 0
    ? body.toSpliced(index, 0, ...nodes)
    : replace(body, parent, (node) => [
        { ...node, blocks: node.blocks.with(block, node.blocks[block]!.toSpliced(index, 0, ...nodes)) }
      ])

const marker = (kind: "added" | "removed", node: Node): Node => ({
  id: markerId,
  kind,
  blocks: [],
  names: nodesIn([node]).flatMap(({ name }) => name ?? [])
})

const siteOf = (body: Block, id: number) => sitesIn(body).find(({ node }) => node.id === id)!

/** Puts a node behind `patched`, and lists all that may follow it. */
const patch = (body: Block, id: number): Block => {
  const sites = sitesIn(body)
  const site = sites.find(({ node }) => node.id === id)!
  const follows = sites.filter((it) => isBefore(site, it) && handlerOf(it, "undo") === handlerOf(site, "undo"))
  const before = follows.map(({ node }) => node).filter(isNamed)
  return replace(body, id, (node) => (before.length > 0 ? [{ ...node, before }] : [node]))
}

const move = (body: Block, id: number, to: Gap, isMarked: boolean): Block => {
  const { node, path } = siteOf(body, id)
  const isEarlier = to[2] <= path.at(-1)!.index
  const moved = insert(body, to, ...(isMarked && isEarlier ? [marker("added", node)] : []), { ...node, id: Infinity })
  const left = replace(moved, id, () => (isMarked && !isEarlier ? [marker("removed", node)] : []))
  return replace(left, Infinity, () => [node])
}

export const newNameOf = ({ name }: Node): string => `${name}x`

const editedBody = (body: Block, edit: Edit, isMarked: boolean): Block => {
  switch (edit.kind) {
    case "none":
      return body
    case "bug":
      return insert(body, edit.to, { id: bugId, kind: "bug", blocks: [] })
    case "rename":
      return replace(body, edit.node, (node) => [
        { ...node, name: newNameOf(node), ...(isMarked && { before: [node], was: node.name! }) }
      ])
    case "remove":
      return replace(body, edit.node, (node) => (isMarked ? [marker("removed", node)] : []))
    case "move":
      return move(body, edit.node, edit.to, isMarked)
    case "insert":
      if (isMarked && edit.isPatch) return patch(insert(body, edit.to, edit.added), edit.added.id)
      return insert(body, edit.to, ...(isMarked ? [marker("added", edit.added)] : []), edit.added)
  }
}

export const edited = (code: Code, edit: Edit, isMarked: boolean): Code => ({
  ...code,
  body: editedBody(code.body, edit, isMarked)
})

/** No marker lets code drop a compensation that is owed, or move work into another step or branch. */
export const hasMarker = ({ body }: Code, edit: Edit): boolean => {
  if (edit.kind === "remove") return !nodesIn([siteOf(body, edit.node).node]).some((node) => is(node, "undo"))
  if (edit.kind !== "move") return edit.kind !== "bug"
  const { block, parent } = siteOf(body, edit.node).path.at(-1)!
  return (parent?.id ?? 0) === edit.to[0] && block === edit.to[1]
}
