// Runs the built site's own search code: node search.js SITE QUERY...
// Prints JSON that maps each query to the pages of its results, best first.

const fs = require("node:fs");
const vm = require("node:vm");

const [site, ...queries] = process.argv.slice(2);
const context = vm.createContext({
    window: {},
    document: { getElementById: () => null },
    _: (text) => text,
    _ready: () => {},
    SPHINX_HIGHLIGHT_ENABLED: false,
});
for (const file of ["_static/language_data.js", "_static/searchtools.js", "searchindex.js"]) {
    vm.runInContext(fs.readFileSync(`${site}/${file}`, "utf8"), context);
    Object.assign(context, context.window); // in a browser, the properties of `window` are globals
}
const search = vm.runInContext("(query) => Search._performSearch(...Search._parseQuery(query))", context);
const pages = (query) => search(query).reverse().map(([page]) => page);
console.log(JSON.stringify(Object.fromEntries(queries.map((query) => [query, pages(query)]))));
