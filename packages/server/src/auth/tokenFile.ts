/** The format of the files of `--users` and `--admin-tokens`: a line `name:hash` for each token. `#` begins a comment. */
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"

export interface TokenLine {
  /** Counted from 0. */
  readonly index: number
  readonly name: string
  /** A hash, or the token itself. Its label is `name`. */
  readonly token: Redacted.Redacted
}

/** Whether a line can begin with this name. */
export const isName = (name: string): boolean => name === name.trim() && /^[^#:\p{Cc}][^:\p{Cc}]*$/u.test(name)

/**
 * Fails with a message for the first invalid line. The message has only the line's number, because the line may contain
 * a token.
 */
export const parseTokenFile = (path: string, text: string): Result.Result<ReadonlyArray<TokenLine>, string> =>
  Result.all(
    text.split("\n").flatMap((line, index): ReadonlyArray<Result.Result<TokenLine, string>> => {
      if (/^\s*(#|$)/.test(line)) return []
      const [, name = "", token = ""] = (/^([^:]*):(.*)$/s.exec(line) ?? []).map((part) => part.trim())
      // A hash without a name would make its digits the token of a user "sha256".
      return isName(name) && name !== "sha256" && token !== ""
        ? [Result.succeed({ index, name, token: Redacted.make(token, { label: name }) })]
        : [Result.fail(`Line ${index + 1} of ${path} is not of the form name:token`)]
    })
  )
