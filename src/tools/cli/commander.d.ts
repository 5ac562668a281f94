/** Infers the types of options and arguments from their declarations. */

declare module "commander" {
  export * from "@commander-js/extra-typings";
}
