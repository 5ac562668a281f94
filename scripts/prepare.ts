// npm runs this script in two cases: after `npm ci` in a clone, and when another project installs Conclave from a git
// URL. Only the second case needs a build. INIT_CWD, the folder in which the user has started npm, tells the cases apart.

if (!`${process.env["INIT_CWD"]}`.startsWith(process.cwd())) await import("./release/build.ts");
