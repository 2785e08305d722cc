/**
 * Maps ranges of keys to values. Finds the ranges that contain a key, among many.
 *
 * It is an interval tree: an AVL tree in the order of the starts, in which each node knows the highest end below it.
 * Adding and removing cost O(log n). A look-up costs O(log n) for each range that it finds, or once if there is none.
 */
import type { Key } from "./Key.ts"

interface Node<A> {
  readonly start: Key
  readonly end: Key
  readonly values: Set<A>
  left: Tree<A>
  right: Tree<A>
  height: number
  /** The highest end of this node and all below it. */
  maxEnd: Key
  /** The highest end of this node and its left subtree. With it, a look-up can skip both by one comparison. */
  maxEndLeft: Key
}

type Tree<A> = Node<A> | undefined

const none: ReadonlyArray<never> = []

const heightOf = (tree: Tree<unknown>): number => tree?.height ?? 0

const higherEnd = (end: Key, tree: Tree<unknown>): Key => (tree !== undefined && tree.maxEnd > end ? tree.maxEnd : end)

/** Makes `left` and `right` the children of `node`, and recomputes the fields that depend on them. */
const link = <A>(left: Tree<A>, node: Node<A>, right: Tree<A>): Node<A> => {
  node.left = left
  node.right = right
  node.height = 1 + Math.max(heightOf(left), heightOf(right))
  node.maxEndLeft = higherEnd(node.end, left)
  node.maxEnd = higherEnd(node.maxEndLeft, right)
  return node
}

/** Like `link`, for sides whose heights differ by up to 2. */
const balance = <A>(left: Tree<A>, node: Node<A>, right: Tree<A>): Node<A> => {
  if (left !== undefined && left.height > heightOf(right) + 1) {
    const { left: outer, right: inner } = left
    if (inner === undefined || inner.height <= heightOf(outer)) return link(outer, left, link(inner, node, right))
    return link(link(outer, left, inner.left), inner, link(inner.right, node, right))
  }
  if (right !== undefined && right.height > heightOf(left) + 1) {
    const { left: inner, right: outer } = right
    if (inner === undefined || inner.height <= heightOf(outer)) return link(link(left, node, inner), right, outer)
    return link(link(left, node, inner.left), inner, link(inner.right, right, outer))
  }
  return link(left, node, right)
}

const isBefore = (start: Key, end: Key, node: Node<unknown>): boolean =>
  start === node.start ? end < node.end : start < node.start

const insert = <A>(tree: Tree<A>, node: Node<A>): Node<A> => {
  if (tree === undefined) return node
  return isBefore(node.start, node.end, tree)
    ? balance(insert(tree.left, node), tree, tree.right)
    : balance(tree.left, tree, insert(tree.right, node))
}

/** Removes a node that is in the tree. */
const removeNode = <A>(tree: Node<A>, node: Node<A>): Tree<A> => {
  const { left, right } = tree
  if (tree !== node) {
    return isBefore(node.start, node.end, tree)
      ? balance(removeNode(left!, node), tree, right)
      : balance(left, tree, removeNode(right!, node))
  }
  if (right === undefined) return left
  let next = right
  while (next.left !== undefined) next = next.left
  return balance(left, next, removeNode(right, next))
}

const overlapping = <A>(tree: Tree<A>, start: Key, end: Key, found: Array<Set<A>>): Array<Set<A>> => {
  if (tree === undefined || start >= tree.maxEnd) return found
  overlapping(tree.left, start, end, found)
  if (end <= tree.start) return found
  if (start < tree.end) found.push(tree.values)
  return overlapping(tree.right, start, end, found)
}

export class RangeMap<A> {
  private root: Tree<A> = undefined
  /**
   * A *gap*, [gapStart, gapEnd), that no range overlaps. It is remembered from the last look-up that found nothing.
   * Consecutive writes usually have keys that are close together, so most look-ups need only this test.
   */
  private gapStart: Key = ""
  private gapEnd: Key | undefined = undefined
  /** Number of comparisons of a key with a range so far, for tests that measure the cost of a look-up. */
  comparisons = 0

  add(start: Key, end: Key, value: A): void {
    const known = this.find(start, end)
    if (known !== undefined) {
      known.values.add(value)
      return
    }
    const values = new Set([value])
    const leaf = { start, end, values, left: undefined, right: undefined, height: 1, maxEnd: end, maxEndLeft: end }
    this.root = insert(this.root, leaf)
    this.gapStart = this.gapEnd = ""
  }

  /** Removes a value of a range, if it is there. */
  remove(start: Key, end: Key, value: A): void {
    const node = this.find(start, end)
    if (node?.values.delete(value) === true && node.values.size === 0) this.root = removeNode(this.root!, node)
  }

  /** Returns the values of the ranges that contain `key`. */
  at(key: Key): ReadonlyArray<A> {
    if (this.root === undefined || !this.hasAny(key)) return none
    const found: Array<A> = []
    this.collect(this.root, key, found)
    return found
  }

  /** Returns the values of each range that has a key of [start, end), in the order in which they were added. */
  overlapping(start: Key, end: Key): ReadonlyArray<ReadonlySet<A>> {
    return this.root === undefined ? none : overlapping(this.root, start, end, [])
  }

  private find(start: Key, end: Key): Tree<A> {
    let node = this.root
    while (node !== undefined && (node.start !== start || node.end !== end))
      node = isBefore(start, end, node) ? node.left : node.right
    return node
  }

  /** Whether a range contains the key. Follows one path of the tree. */
  hasAny(key: Key): boolean {
    if ((this.gapEnd === undefined || key < this.gapEnd) && key >= this.gapStart) return false
    let gapEnd: Key | undefined
    for (let node = this.root; node !== undefined; this.comparisons++) {
      if (key < node.start) {
        gapEnd = node.start
        node = node.left
      } else if (key < node.maxEndLeft) return true
      else node = node.right
    }
    this.gapStart = key
    this.gapEnd = gapEnd
    return false
  }

  private collect(tree: Tree<A>, key: Key, found: Array<A>): void {
    if (tree === undefined || key >= tree.maxEnd) return
    this.comparisons++
    this.collect(tree.left, key, found)
    if (key < tree.start) return
    if (key < tree.end) for (const value of tree.values) found.push(value)
    this.collect(tree.right, key, found)
  }
}
