import java.sql.*;

/** Prints what JDBC knows of the schema in shop.sql. */
public class Metadata {
  static void print(ResultSet rows, String columns) throws SQLException {
    System.out.println("-- " + columns);
    while (rows.next()) {
      for (String column : columns.split(" ")) System.out.print(rows.getString(column) + "|");
      System.out.println();
    }
  }

  public static void main(String[] arguments) throws SQLException {
    try (Connection connection = DriverManager.getConnection(arguments[0])) {
      DatabaseMetaData data = connection.getMetaData();
      print(data.getTables(null, "public", "%", new String[] {"TABLE", "VIEW"}), "TABLE_NAME TABLE_TYPE REMARKS");
      print(data.getColumns(null, "public", "purchase", "%"), "COLUMN_NAME DATA_TYPE TYPE_NAME IS_NULLABLE IS_AUTOINCREMENT IS_GENERATEDCOLUMN");
      print(data.getPrimaryKeys(null, "public", "customer"), "COLUMN_NAME KEY_SEQ PK_NAME");
      print(data.getImportedKeys(null, "public", "purchase"), "PKTABLE_NAME FKCOLUMN_NAME FK_NAME PK_NAME DELETE_RULE DEFERRABILITY");
      print(data.getExportedKeys(null, "public", "customer"), "FKTABLE_NAME FKCOLUMN_NAME");
      print(data.getIndexInfo(null, "public", "purchase", false, true), "INDEX_NAME NON_UNIQUE ORDINAL_POSITION COLUMN_NAME ASC_OR_DESC");
      print(data.getBestRowIdentifier(null, "public", "customer", 0, false), "COLUMN_NAME");
      print(data.getProcedures(null, "public", "%"), "PROCEDURE_NAME");
      print(data.getFunctions(null, "public", "%"), "FUNCTION_NAME");
      print(data.getTablePrivileges(null, "public", "customer"), "GRANTEE PRIVILEGE");
      print(data.getUDTs(null, "public", "a%", null), "TYPE_NAME BASE_TYPE");
      System.out.println(data.getSQLKeywords().contains("vacuum") + " " + data.getMaxColumnsInIndex() + " " + data.getTypeInfo().next());

      PreparedStatement insert = connection.prepareStatement("INSERT INTO customer (\"E-mail\") VALUES (?)", new String[] {"id"});
      for (int number = 0; number < 7; number++) {
        insert.setString(1, "c" + number);
        insert.addBatch();
      }
      insert.executeBatch();
      print(insert.getGeneratedKeys(), "id");
      ResultSetMetaData result = connection.createStatement().executeQuery("SELECT id, state FROM purchase").getMetaData();
      System.out.println(result.getTableName(1) + " " + result.isAutoIncrement(1) + " " + result.getColumnTypeName(2));
    }
  }
}
