// The order of search results. It is Sphinx's own, except that the guides come before the reference, the
// internals, and the methods and attributes of classes.
var Scorer = {
  score: ([page, , , description, score, , kind]) => {
    if (kind === "object") return score - (/^Python (method|property|attribute)/.test(description) ? 25 : 2);
    return /^(design|reference)\//.test(page) ? score - 6 : score;
  },
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
};
