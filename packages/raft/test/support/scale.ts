/** Whether tests run at full size. This package does not depend on `@weft/domain`, whose `testing/scale` says the same. */
export const isFullScale: boolean = process.env["WEFT_SCALE"] === "full"
