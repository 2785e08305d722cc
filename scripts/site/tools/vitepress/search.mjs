/**
 * The search runs in the browser, on an index that is part of the site. VitePress sends these functions there as text,
 * so they can use nothing outside themselves.
 */

/**
 * People type questions, so this drops filler words. MiniSearch measures a heading before `processTerm`. If they were
 * dropped there, a heading that is a question would count as long, and lose to a short one.
 */
const tokenize = (text) => {
  const filler =
    /^(an?|and|are|as|at|be|by|can|did|do|does|for|from|how|i|if|in|into|is|it|its|me|my|of|on|or|s|should|so|t|that|the|their|them|to|was|what|when|where|which|why|with|you|your)?$/
  // Headings have these words, too, and would outweigh the rare word that the question is about.
  const vague =
    /^(about|any|being|gets?|getting|happens?|has|have|inside|instead|let|make|much|need|possible|some|something|supports?|sure|there|this|through|up|use|using|want|way|we|weft|will|works?)$/
  return text
    .toLowerCase()
    .replace(/\b(back|look|roll|clean)s? (up|back)\b/g, "$1$2")
    .replace(/\b(shut|time|real)s?[ -](down|out|time)\b/g, "$1$2")
    .split(/[^\p{L}\p{N}]+/u)
    .filter((word) => !filler.test(word) && !vague.test(word))
}

/** Cuts endings, so that "retries" finds "retry", and gives words of one meaning the same term. */
const processTerm = (word, field) => {
  const stem = word
    .replace(/(?<=..)ie[sd]$/, "y")
    .replace(/(?<=..[^s])s$/, "")
    .replace(/(?<=.{5})ly$/, "")
    .replace(/(?<=...)(ing|ed|e)$/, "")
    .replace(/(?<=..)([glnpt])\1$/, "$1")
  const synonyms = {
    atomic: /^atomical$/,
    auth: /^authenticat/,
    cancel: /^(abort|cancellation)$/,
    concurrent: /^(concurrency|parallel|simultaneou)$/,
    config: /^configur(ation)?$/,
    crash: /^(die|died|dying)$/,
    cron: /^(recurr|periodic|periodical)$/,
    databas: /^db$/,
    duplicat: /^dedup/,
    encrypt: /^encryption$/,
    expir: /^(expiry|expiration|ttl)$/,
    fail: /^failur$/,
    find: /^lookup$/,
    idempotent: /^idempotency$/,
    job: /^task$/,
    larg: /^(big|hug)$/,
    mail: /^email$/,
    many: /^(multipl|several|lot)$/,
    max: /^maximum$/,
    migrat: /^migration$/,
    notify: /^notification$/,
    paginat: /^pagination$/,
    postgr: /^postgresql$/,
    prevent: /^avoid$/,
    remov: /^(delet|deletion|eras|purg)$/,
    tls: /^ssl$/
  }
  const common = Object.keys(synonyms).find((term) => synonyms[term].test(stem))
  if (common === undefined) return stem
  // A query has no field. The index keeps the word itself, too, for those who have typed only its beginning.
  return field === undefined ? common : [common, stem]
}

/** The guide answers most questions. The reference still comes first for a name that only it has. */
const boostDocument = (id) => {
  if (id.includes("/guide/questions.")) return 1.6
  // Its tables name nearly everything, but only to translate it.
  if (id.includes("/guide/from-python.")) return 0.5
  return id.includes("/guide/") ? 1 : 0.35
}

/** MiniSearch judges how rare a term is for each field apart. These stems are rare in headings, but say little. */
const boostTerm = (term) =>
  /^(add|after|all|another|call|chang|data|keep|key|many|never|new|not|one|only|other|own|process|run|sam|see|set|stor|tim|two|valu|without)$/.test(
    term
  )
    ? 0.4
    : 1

/** The last word may be unfinished. A short one before it would match too much: "run" also finds "runtime". */
const prefix = (term, i, terms) => i === terms.length - 1 || term.length > 4

/** Forgives one typo in a long word. In a short one, that gives another word: "lock" finds "look". */
const fuzzy = (term) => (term.length > 4 ? 1 : false)

export const search = {
  provider: "local",
  options: {
    detailedView: true,
    miniSearch: {
      options: { tokenize, processTerm },
      searchOptions: {
        boost: { title: 1.6, titles: 0.5, text: 1 },
        // `d` rewards any match, which favours a long section that mentions each word in passing.
        bm25: { k: 1.2, b: 0.4, d: 0 },
        weights: { prefix: 0.2, fuzzy: 0.15 },
        boostDocument,
        boostTerm,
        fuzzy,
        prefix
      }
    }
  }
}
