package typed

import "regexp"

// variableReference matches $(NAME), ${NAME}, $NAME, %NAME% and {{ NAME }}.
var variableReference = regexp.MustCompile(`\$[({A-Za-z_]|%[A-Za-z_]\w*%|\{\{.*\}\}`)

// HasUnexpandedVariable reports whether s contains a variable that Kubernetes, a shell or a template should have replaced.
func HasUnexpandedVariable(s string) bool { return variableReference.MatchString(s) }
