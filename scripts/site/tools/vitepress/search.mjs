/**
 * The search runs in the browser, on an index that is part of the site. VitePress sends these functions there as text,
 * so they can use nothing outside themselves.
 */

/** People type questions. This drops their filler words, and cuts endings so that "retries" finds "retry". */
const processTerm = (term) => {
  const word = term.toLowerCase()
  const filler =
    /^(an?|and|are|be|by|can|do|does|for|from|how|i|if|in|is|it|its|me|my|of|on|or|should|that|the|to|what|when|where|which|why|with|you|your)$/
  // Headings have these words, too, and would outweigh the rare word that the question is about.
  const vague =
    /^(about|any|get|happens?|has|have|make|many|much|need|there|this|use|using|want|way|we|weft|will|works?)$/
  if (filler.test(word) || vague.test(word)) return null
  return word
    .replace(/(?<=..)ie[sd]$/, "y")
    .replace(/(?<=..[^s])s$/, "")
    .replace(/(?<=...)(ing|ed|e)$/, "")
    .replace(/(?<=..)([lnpt])\1$/, "$1")
}

/** The guide answers most questions. The reference still comes first for a name that only it has. */
const boostDocument = (id) => (id.includes("/guide/") ? 1 : 0.35)

/** The last word may be unfinished. A short one before it would match too much: "run" also finds "runtime". */
const prefix = (term, i, terms) => i === terms.length - 1 || term.length > 4

export const search = {
  provider: "local",
  options: {
    detailedView: true,
    miniSearch: {
      options: { processTerm },
      searchOptions: { boost: { title: 2.5, titles: 1.5, text: 1 }, boostDocument, fuzzy: 0.12, prefix }
    }
  }
}
