/**
 * The search runs in the browser, on an index that is part of the site. VitePress sends these functions there as text,
 * so they can use nothing outside themselves. `npm run search` asks it from a terminal.
 */
import { readFileSync } from "node:fs"

/** Other names for the subject of a section, above all those of other systems, such as SQL, Redis and BullMQ. */
const aliases = JSON.parse(readFileSync(new URL("aliases.json", import.meta.url), "utf8"))

/** Only the build of the index calls this, so it may use `aliases`. */
const extractField = (section, field) =>
  field === "aliases" ? aliases[section.id.slice(1).replace(".html", "")] : section[field]

/**
 * People type questions, so this drops filler words. MiniSearch measures a heading before `processTerm`. If they were
 * dropped there, a heading that is a question would count as long, and lose to a short one.
 */
const tokenize = (text) => {
  const filler =
    /^(an?|and|are|as|at|be|by|can|did|do|does|for|from|how|i|if|in|into|is|it|its|me|my|of|on|or|s|should|so|t|that|the|their|them|to|was|what|when|where|which|why|with|you|your)?$/
  // Headings have these words, too, and would outweigh the rare word that the question is about.
  const vague =
    /^(about|actually|also|am|any|anything|been|being|best|but|could|else|equivalent|gets?|getting|give|go|goes|happens?|has|have|having|help|inside|instead|just|know|let|like|makes?|means?|might|much|must|need|ok|okay|our|please|possible|put|really|right|some|someone|something|still|supports?|sure|tell|than|then|there|these|they|things?|this|through|up|us|use|using|want|way|we|weft|were|whether|will|works?|would)$/
  return text
    .toLowerCase()
    .replace(/\b(back|look|roll|clean)s? (up|back)\b/g, "$1$2")
    .replace(/\b(shut|time|real)s?[ -](down|out|time)\b/g, "$1$2")
    .replace(/\b(can|do|does|did|is|are|wo)n['’]?t\b/g, "not")
    .replace(/\b(log|sign)(?:s|ged|ed)?[ -]in\b/g, "login")
    .replace(/\bpub\W?sub\b/g, "pubsub")
    .replace(/\bat the same time\b/g, "concurrent")
    .replace(/\bat once\b/g, "many")
    .split(/[^\p{L}\p{N}]+/u)
    .filter((word) => !filler.test(word) && !vague.test(word) && !/^\d\d?$/.test(word))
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
    application: /^app$/,
    atomic: /^(atomical|atomicity)$/,
    auth: /^authenticat/,
    automatic: /^(auto|automatical)$/,
    cancel: /^(abort|cancellation)$/,
    chang: /^(modify|alter|edit)$/,
    choos: /^(pick|choic|recommend)$/,
    compatibl: /^compatibility$/,
    concurrent: /^(concurrency|parallel|simultaneou)$/,
    config: /^configur(ation)?$/,
    conflict: /^(contention|contend|collid|collision|clash)$/,
    consistent: /^consistency$/,
    connect: /^connection$/,
    corrupt: /^corruption$/,
    crash: /^(die|died|dying|kil|oom)$/,
    cron: /^(recurr|periodic|periodical|crontab|cronjob|repeatabl|night|daily|hourly|weekly)$/,
    customer: /^(buyer|shopper)$/,
    databas: /^db$/,
    delay: /^defer(r)?$/,
    deploy: /^(deployment|rollout)$/,
    duplicat: /^dedup/,
    durabl: /^durability$/,
    encrypt: /^encryption$/,
    entry: /^(row|record)$/,
    error: /^exception$/,
    expir: /^(expiry|expiration|ttl)$/,
    fail: /^failur$/,
    fast: /^(faster|quick|speed|performanc)$/,
    field: /^(column|property|attribut)$/,
    find: /^(lookup|search)$/,
    finish: /^(complet|completion)$/,
    idempotent: /^idempotency$/,
    increment: /^(incr|incrby|decrement|decr|bump)$/,
    index: /^indic$/,
    job: /^task$/,
    kubernet: /^k8s$/,
    larg: /^(big|hug|massiv|giant)$/,
    los: /^(lost|loss)$/,
    mail: /^email$/,
    many: /^(multipl|several|lot|thousand|million)$/,
    max: /^maximum$/,
    migrat: /^migration$/,
    notify: /^notification$/,
    old: /^(older|outdat|legacy)$/,
    paginat: /^(pagination|pager)$/,
    permission: /^(authoriz|authoris|acl|rbac|privileg)/,
    postgr: /^postgresql$/,
    prevent: /^avoid$/,
    process: /^(instanc|pod)$/,
    remov: /^(delet|deletion|eras|purg|del)$/,
    retain: /^(retention|kept)$/,
    singl: /^singleton$/,
    slow: /^(slower|sluggish)$/,
    starv: /^starvation$/,
    subscrib: /^(subscriber|subscription)$/,
    tls: /^ssl$/,
    transaction: /^(txn|transactional)$/,
    validat: /^validation$/,
    wait: /^await$/
  }
  const common = Object.keys(synonyms).find((term) => synonyms[term].test(stem))
  if (common === undefined) return stem
  // A query has no field. The index keeps the word itself, too, for those who have typed only its beginning.
  return field === undefined ? common : [common, stem]
}

/** The guide answers most questions. The reference still comes first for a name that only it has. */
const boostDocument = (id) => {
  // These pages name nearly everything, but only to translate or to list it.
  if (/\/(from-python|from-bullmq|comparison|first-service)\.|\/#|#promises/.test(id)) return 0.6
  // These pages have the common cases.
  if (/\/guide\/(transactions|modelling(-in-depth)?|hot-keys|migrations|stores|rpc|locks|jobs)\./.test(id)) return 1.15
  return /\/(guide|operations)\//.test(id) ? 1 : 0.35
}

/** MiniSearch judges how rare a term is for each field apart. These stems say little, or only tell a story. */
const boostTerm = (term) =>
  /^(add|after|all|another|befor|call|chang|customer|data|dur|each|every|keep|key|mail|many|never|new|not|one|only|order|other|own|process|run|sam|see|set|shop|show|stop|stor|tak|tim|two|user|valu|without)$/.test(
    term
  )
    ? 0.6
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
      options: { fields: ["title", "titles", "text", "aliases"], extractField, tokenize, processTerm },
      searchOptions: {
        boost: { title: 1.4, titles: 0.7, text: 0.8, aliases: 1.7 },
        // `d` rewards any match, which favours a long section that mentions each word in passing.
        bm25: { k: 0.8, b: 0.3, d: 0 },
        weights: { prefix: 0.2, fuzzy: 0.15 },
        boostDocument,
        boostTerm,
        fuzzy,
        prefix
      }
    }
  }
}
