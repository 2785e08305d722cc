/**
 * A directed graph in which a test looks for cycles. The nodes are transactions, and an edge means that one must
 * precede the other. A cycle proves that no serial order exists. Finds strongly connected components (Tarjan,
 * iterative, linear time) and shortest paths.
 */

// Kinds of edges, as bits.

/** Write-write: `to` overwrites a value of `from`. */
export const ww = 1
/** Write-read: `to` reads a value that `from` wrote. */
export const wr = 2
/** Read-write, an anti-dependency: `to` overwrites a value that `from` read. */
export const rw = 4
/** Real time: `from` ended before `to` started. */
export const rt = 8

export interface Edge {
  readonly from: number
  readonly to: number
  readonly kind: number
  /** Index of the key that both have accessed, or -1 for real time. */
  readonly keyIndex: number
}

/** Add all edges, then call `freeze` once before you call the methods that search. */
export class Graph {
  private readonly sources: Array<number> = []
  private readonly targets: Array<number> = []
  private readonly kinds: Array<number> = []
  private readonly keyIndexes: Array<number> = []
  private nodes: number
  private firstEdges: Int32Array = new Int32Array(0)
  private edgesBySource: Int32Array = new Int32Array(0)

  constructor(nodes: number) {
    this.nodes = nodes
  }

  addNode(): number {
    return this.nodes++
  }

  /** Adds an edge. Ignores an edge from a node to itself, because no transaction precedes itself. */
  addEdge(from: number, to: number, kind: number, keyIndex: number): void {
    if (from === to) return
    this.sources.push(from)
    this.targets.push(to)
    this.kinds.push(kind)
    this.keyIndexes.push(keyIndex)
  }

  get edges(): number {
    return this.sources.length
  }

  edge(e: number): Edge {
    return { from: this.sources[e]!, to: this.targets[e]!, kind: this.kinds[e]!, keyIndex: this.keyIndexes[e]! }
  }

  /** Sorts the edges by source. */
  freeze(): void {
    const firstEdges = new Int32Array(this.nodes + 1)
    for (const from of this.sources) firstEdges[from + 1]!++
    for (let i = 0; i < this.nodes; i++) firstEdges[i + 1]! += firstEdges[i]!
    const next = firstEdges.slice()
    const edges = new Int32Array(this.sources.length)
    for (let e = 0; e < this.sources.length; e++) edges[next[this.sources[e]!]!++] = e
    this.firstEdges = firstEdges
    this.edgesBySource = edges
  }

  /** Returns the edges that leave a node. */
  edgesFrom(node: number): Int32Array {
    return this.edgesBySource.subarray(this.firstEdges[node]!, this.firstEdges[node + 1]!)
  }

  /** Returns the components with more than one node. */
  components(): ReadonlyArray<ReadonlyArray<number>> {
    const n = this.nodes
    const order = new Int32Array(n).fill(-1)
    const low = new Int32Array(n)
    const nextEdge = this.firstEdges.slice(0, n)
    const onStack = new Uint8Array(n)
    const stack: Array<number> = []
    const path: Array<number> = []
    const found: Array<ReadonlyArray<number>> = []
    let count = 0
    const visit = (node: number) => {
      order[node] = low[node] = count++
      onStack[node] = 1
      stack.push(node)
      path.push(node)
    }
    for (let root = 0; root < n; root++) {
      if (order[root] !== -1) continue
      visit(root)
      while (path.length > 0) {
        const node = path[path.length - 1]!
        if (nextEdge[node]! < this.firstEdges[node + 1]!) {
          const to = this.targets[this.edgesBySource[nextEdge[node]!++]!]!
          if (order[to] === -1) visit(to)
          else if (onStack[to] === 1) low[node] = Math.min(low[node]!, order[to]!)
          continue
        }
        path.pop()
        const parent = path[path.length - 1]
        if (parent !== undefined) low[parent] = Math.min(low[parent]!, low[node]!)
        if (low[node] !== order[node]) continue
        const start = stack.lastIndexOf(node)
        const component = stack.splice(start)
        for (const member of component) onStack[member] = 0
        if (component.length > 1) found.push(component)
      }
    }
    return found
  }

  /**
   * Returns the shortest path between two nodes, over edges of `mask` and nodes in `members`, or `undefined`. All calls
   * with one `budget` visit at most `budget.visits` nodes.
   */
  path(options: {
    readonly from: number
    readonly to: number
    readonly mask: number
    readonly members: ReadonlySet<number>
    readonly budget: Budget
  }): ReadonlyArray<number> | undefined {
    const { from, to, mask, members, budget } = options
    const incomingEdges = new Map<number, number>()
    const queue = [from]
    for (let i = 0; i < queue.length && budget.visits > 0; i++) {
      budget.visits--
      for (const e of this.edgesFrom(queue[i]!)) {
        if ((this.kinds[e]! & mask) === 0) continue
        const next = this.targets[e]!
        if (!members.has(next) || incomingEdges.has(next)) continue
        incomingEdges.set(next, e)
        if (next === to) return this.trace(incomingEdges, from, to)
        if (next !== from) queue.push(next)
      }
    }
    return undefined
  }

  private trace(incomingEdges: ReadonlyMap<number, number>, from: number, to: number): ReadonlyArray<number> {
    const path: Array<number> = []
    let node = to
    do {
      const e = incomingEdges.get(node)!
      path.push(e)
      node = this.sources[e]!
    } while (node !== from)
    return path.reverse()
  }
}

/** The number of nodes that a search may still visit. */
export interface Budget {
  visits: number
}
