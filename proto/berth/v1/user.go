package berthv1

// UsersLevel is the feature level that introduced users.
const UsersLevel = 4

// Active reports whether the user exists, is not disabled, and is still in the directory.
func (x *User) Active() bool { return x != nil && !x.GetDisabled() && !x.GetRemovedFromDirectory() }

// Invited reports whether the user is a local one who has never accepted an invitation and logged in.
func (x *User) Invited() bool {
	return x.GetSource() == User_local && !x.GetHasPassword() && x.GetLastLoginTime() == nil
}
