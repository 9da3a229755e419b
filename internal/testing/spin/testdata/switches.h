/*
 * Rules and promises are flags that the verifier sets from its environment, so that one
 * compilation serves every check:
 *
 *	WITHOUT=rule  leaves that rule out
 *	ONLY=promise  checks no other promise
 */

c_decl {
	static int names(const char *variable, const char *name, int unset) {
		const char *value = getenv(variable);
		return value && *value ? strcmp(value, name) == 0 : unset;
	}
}

#define RULE(name)    c_code { now.name = !names("WITHOUT", #name, 0); }
#define PROMISE(name) c_code { now.name = names("ONLY", #name, 1); }

/* The verifier prints the expression, and with it the name of the promise. */
#define CHECK(promise, holds) assert(!promise || (holds))
