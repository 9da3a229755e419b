// tsc checks this against the installed package, as a user's program.

import { Client, HeldError } from "quorumlock";

export async function pay(client: Client): Promise<bigint | string> {
  // @ts-expect-error: a timeout is a number
  await client.lock("a", { timeout: "5s" }, () => {});
  try {
    return await client.lock("a", { timeout: 5000 }, async ({ token }) => token);
  } catch (error) {
    if (error instanceof HeldError) return error.holder;
    throw error;
  }
}
