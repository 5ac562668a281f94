// Plain JavaScript, so that every Node can read it. npm runs this after `npm ci` in a clone, which needs no build, and
// when another project installs Conclave from a git URL. INIT_CWD is the folder in which the user has started npm.
if (!`${process.env["INIT_CWD"]}`.startsWith(process.cwd())) void import("./release/build.ts");
