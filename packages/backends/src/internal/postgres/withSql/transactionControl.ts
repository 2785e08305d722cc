/**
 * Recognizes the statements that would end a SQL transaction, or a part of it. `JointConnection.ts` refuses them in the
 * body of `PostgresTx.transact`, because the store would not commit or roll back with them. Pure.
 */

const controlKeywords = /^(abort|commit|end|prepare transaction|release|rollback|savepoint)\b/i

/**
 * Returns the beginning of a statement without comments, and with one space between its words. PostgreSQL's comments
 * nest.
 */
const firstWords = (sql: string): string => {
  let [kept, depth, at] = ["", 0, 0]
  while (at < sql.length && kept.length < 32) {
    const pair = sql.slice(at, at + 2)
    const isLineComment = depth === 0 && pair === "--"
    const change = pair === "/*" ? 1 : pair === "*/" && depth > 0 ? -1 : 0
    if (depth === 0 && change === 0 && !isLineComment && !/[\s;]/.test(sql[at]!)) kept += sql[at]
    else if (!kept.endsWith(" ")) kept += " "
    depth += change
    if (isLineComment) while (at < sql.length && sql[at] !== "\n" && sql[at] !== "\r") at++
    else at += change === 0 ? 1 : 2
  }
  return kept.trimStart()
}

/** Returns the keyword of a transaction control statement, or `undefined` for any other. */
export const transactionControlOf = (sql: string): string | undefined =>
  controlKeywords.exec(firstWords(sql))?.[1]!.toUpperCase()
