// tsc checks this against the installed package, as a user's program.

import { Client, HeldError } from "quorumlock";

export async function pay(client: Client): Promise<bigint | string> {
  try {
    return await client.lock("a", { timeout: 0 }, async ({ token }) => token);
  } catch (error) {
    if (error instanceof HeldError) return error.holder;
    throw error;
  }
}

export async function misuse(client: Client): Promise<void> {
  // @ts-expect-error: a timeout is a number
  await client.lock("a", { timeout: "5s" }, () => {});
}
