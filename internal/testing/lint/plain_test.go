package lint

import (
	"go/ast"
	"go/token"
	"go/types"
)

// plain are the packages in which a reviewer must not overlook a change of state, or misread a condition.
var plain = []string{"internal/discovery", "internal/discovery/...", "internal/forward"}

func plainStatements(f *file) (wrong []string) {
	if f.test || !coveredBy(plain, f.dir) {
		return nil
	}
	checkHeader := func(init ast.Stmt) {
		if hidesChange(init) {
			wrong = append(wrong, f.at(init)+": give the statement before the condition a line of its own")
		}
	}
	ast.Inspect(f.File, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.IfStmt:
			checkHeader(n.Init)
		case *ast.SwitchStmt:
			checkHeader(n.Init)
		case *ast.AssignStmt:
			if len(n.Rhs) > 1 {
				wrong = append(wrong, f.at(n)+": give each assignment a line of its own")
			}
		case *ast.BinaryExpr:
			if n.Op == token.LOR && (isAnd(n.X) || isAnd(n.Y)) {
				wrong = append(wrong, f.at(n)+": name the parts of a condition that mixes && and ||")
			}
		}
		return true
	})
	return wrong
}

// hidesChange reports whether the header of an if or a switch does more than declare variables or set err.
func hidesChange(init ast.Stmt) bool {
	assignment, ok := init.(*ast.AssignStmt)
	if !ok {
		return init != nil
	}
	setsOnlyErr := len(assignment.Lhs) == 1 && types.ExprString(assignment.Lhs[0]) == "err"
	return assignment.Tok != token.DEFINE && !setsOnlyErr
}

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}
